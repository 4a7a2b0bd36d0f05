/* Hashes a password that a file has in plain text, as a Kubernetes Secret does.
 *
 * Nodes compare a checksum of their users, so all must arrive at the same hash. The salt therefore
 * comes from the user's name. */
#ifndef DKV_NODE_PASSWORD_FILE_H
#define DKV_NODE_PASSWORD_FILE_H

#define DKV_PASSWORD_HASH_BYTES 128u

/* Writes the form that dkv_password_parse reads. Returns NULL, or what is wrong with the file. */
const char *dkv_password_file_hash(const char *path, const char *user,
                                   char out[DKV_PASSWORD_HASH_BYTES]);

#endif
