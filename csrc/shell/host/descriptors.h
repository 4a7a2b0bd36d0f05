/* The compiled form of all files in proto/, which the build embeds: a serialised
 * google.protobuf.FileDescriptorSet. Each file comes after the files that it imports. */
#ifndef DKV_HOST_DESCRIPTORS_H
#define DKV_HOST_DESCRIPTORS_H

#include "base/bytes.h"

#define DKV_DESCRIPTORS_MAX 16u /* files in the set */
#define DKV_SERVICES_MAX 16u

/* Some files of the set, each a serialised FileDescriptorProto. The slices are valid as long as the
 * program runs. */
typedef struct dkv_descriptors {
    size_t n;
    dkv_slice files[DKV_DESCRIPTORS_MAX];
} dkv_descriptors;

typedef struct dkv_service_name {
    char text[96];
} dkv_service_name;

/* Finds the file `name` ("dkv.proto") and everything that it imports, the file itself first. No
 * files if the name is unknown. */
void dkv_descriptors_by_name(dkv_slice name, dkv_descriptors *out);

/* As above, for the file that declares `symbol`: the full name of a message, enumeration, service
 * or method ("dkv.v1.KV.Put"). */
void dkv_descriptors_by_symbol(dkv_slice symbol, dkv_descriptors *out);

/* Writes the full names of all services and returns their number. */
size_t dkv_descriptors_services(dkv_service_name names[DKV_SERVICES_MAX]);

#endif
