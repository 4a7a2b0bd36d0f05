/* Reads YAML mappings into structs and describes each error in a sentence.
 *
 * A mapping is described by a table of fields: each key, whether it is required, and the function
 * that reads its value. Each key may occur once; for an unknown key the error lists the allowed
 * ones. Reading continues after an error, so that one run reports all errors. The functions that
 * read values see no merge keys (<<), and keys at the top that begin with "x-" are skipped. */
#ifndef DKV_NODE_FIELDS_H
#define DKV_NODE_FIELDS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <yaml.h>

#define DKV_FIELDS_MAX 16u           /* keys of one mapping */
#define DKV_FIELDS_TEXT_MAX 768u     /* bytes of one error's text */
#define DKV_FIELDS_ERRORS_MAX 20u    /* reading stops after this many errors */
#define DKV_FIELDS_FILE_MAX 1048576u /* bytes in a file */
#define DKV_FIELDS_DEPTH_MAX 32u     /* lists and mappings inside each other */
#define DKV_FIELDS_PAIRS_MAX 2048u   /* keys of any mapping, also of one that is not read */
#define DKV_FIELDS_NAMES_MAX 10000u  /* anchors, aliases and directives */
#define DKV_FIELDS_EXPANDED_MIB 16u  /* of a file whose aliases are written out */
#define DKV_FIELDS_WARNINGS_MAX 8u   /* further ones are dropped */

/* The errors and warnings in a file: sentences, each with the file and, if known, the line. */
typedef struct dkv_fields_errors {
    size_t n;
    char text[DKV_FIELDS_ERRORS_MAX][DKV_FIELDS_TEXT_MAX];
    size_t n_warnings;
    char warnings[DKV_FIELDS_WARNINGS_MAX][DKV_FIELDS_TEXT_MAX];
} dkv_fields_errors;

/* A file being read. */
typedef struct dkv_fields_file {
    const char *path;
    yaml_document_t document;
    dkv_fields_errors *errors;
    void *user; /* for the functions that read values */
} dkv_fields_file;

typedef enum dkv_field_need {
    DKV_REQUIRED,
    DKV_OPTIONAL, /* an empty value or null is like a missing key */
    DKV_EXPLICIT, /* may be missing, but `read` decides what an empty value or null means */
} dkv_field_need;

typedef struct dkv_field {
    const char *key;
    dkv_field_need need;
    int (*read)(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to);
    size_t offset; /* of the value in the struct that the mapping describes */
} dkv_field;

/* Reads and parses the file at `path` ("-": the standard input), and calls `read` with the root
 * node. On an error, INVALID or what `read` returns, `errors` has at least one sentence. */
int dkv_fields_load(const char *path, dkv_fields_errors *errors, void *user,
                    int (*read)(dkv_fields_file *file, const yaml_node_t *root));

/* Reads a mapping with the keys of `fields` into the struct `to`. After an error it reads the other
 * keys nevertheless. `what` names the mapping in messages. */
int dkv_fields_mapping(dkv_fields_file *file, const yaml_node_t *mapping, const char *what,
                       const dkv_field *fields, size_t n_fields, void *to);

/* ---- for the functions that read values ---- */

static inline bool dkv_fields_is_full(const dkv_fields_file *file) {
    return file->errors->n == DKV_FIELDS_ERRORS_MAX;
}

/* Adds an error for the line of `at` (NULL: for the whole file). Returns INVALID. */
__attribute__((format(printf, 3, 4))) int dkv_fields_error(dkv_fields_file *file,
                                                           const yaml_node_t *at,
                                                           const char *format, ...);

/* Adds a warning for the line of `at`. */
__attribute__((format(printf, 3, 4))) void dkv_fields_warn(dkv_fields_file *file,
                                                           const yaml_node_t *at,
                                                           const char *format, ...);

/* Adds the error "out of memory". Returns NO_MEMORY. */
int dkv_fields_no_memory(dkv_fields_file *file);

const yaml_node_t *dkv_fields_node(dkv_fields_file *file, int index);

/* Whether the value is empty, ~ or null, without quotes. */
bool dkv_fields_is_null(const yaml_node_t *value);

/* 1 for true, yes, on, y and 1; 0 for their opposites; otherwise -1. Case does not matter. */
int dkv_fields_truth(const char *text);

/* The text of a scalar. If `value` is no scalar, adds an error and returns NULL. Borrows from the
 * document. */
const char *dkv_fields_text(dkv_fields_file *file, const char *key, const yaml_node_t *value);

/* The number of pairs in a mapping, and the key of the i-th pair. If that key is not a text or
 * occurred earlier, dkv_fields_key adds an error and returns NULL. */
size_t dkv_fields_n_pairs(const yaml_node_t *mapping);
const char *dkv_fields_key(dkv_fields_file *file, const yaml_node_t *mapping, const char *what,
                           size_t i);

/* Reads a whole number from `min` to `max`. */
int dkv_fields_number(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                      uint32_t min, uint32_t max, uint32_t *out);

/* Reads a size such as "64 MiB", "1.5g" or "1048576" (bytes). All units are powers of 1,024. `min`
 * and `max` are in bytes and whole MiB. */
int dkv_fields_size(dkv_fields_file *file, const char *key, const yaml_node_t *value, uint64_t min,
                    uint64_t max, uint64_t *out);

/* Reads true or false. `to` points to a bool. Has the signature of dkv_field.read. */
int dkv_fields_bool(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to);

/* Reads a text that is not empty. `to` points to a char *, which the caller owns. Has the signature
 * of dkv_field.read. */
int dkv_fields_string(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to);

/* Reads a path, expands ~ and variables in it, and resolves it against the directory of the file.
 * Releases took every path literally: so it stays as it is written, with a warning, if `is_in_use`
 * is true for that place. The caller owns *out. */
int dkv_fields_path(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                    bool (*is_in_use)(const char *path), char **out);

/* `path` as seen from the directory of the file; owned by the caller. NULL without memory. */
char *dkv_fields_resolve(const dkv_fields_file *file, const char *path);

#endif
