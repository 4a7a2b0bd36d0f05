#include "fields.h"

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <pwd.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/err.h"

#define MIB_SHIFT 20
#define NO_BREAK_SPACE "\xc2\xa0"
#define DIGITS "0123456789"
#define VARIABLE_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz_" DIGITS
#define VALUE_BYTES 16u /* what each value counts towards DKV_FIELDS_EXPANDED_MIB, besides text */

/* ---- errors ---- */

/* `line` counts from 1. 0: the whole file. */
static void add_error(dkv_fields_file *file, size_t line, const char *what) {
    dkv_fields_errors *errors = file->errors;
    if (dkv_fields_is_full(file)) return;
    char *text = errors->text[errors->n++];
    if (line) {
        snprintf(text, DKV_FIELDS_TEXT_MAX, "%.300s:%zu: %s", file->path, line, what);
    } else {
        snprintf(text, DKV_FIELDS_TEXT_MAX, "%.300s: %s", file->path, what);
    }
}

int dkv_fields_error(dkv_fields_file *file, const yaml_node_t *at, const char *format, ...) {
    char what[DKV_FIELDS_TEXT_MAX / 2];
    va_list args;
    va_start(args, format);
    vsnprintf(what, sizeof what, format, args);
    va_end(args);
    add_error(file, at ? at->start_mark.line + 1 : 0, what);
    return DKV_ERR_INVALID;
}

void dkv_fields_warn(dkv_fields_file *file, const yaml_node_t *at, const char *format, ...) {
    dkv_fields_errors *errors = file->errors;
    if (errors->n_warnings == DKV_FIELDS_WARNINGS_MAX) return;
    char what[DKV_FIELDS_TEXT_MAX / 2];
    va_list args;
    va_start(args, format);
    vsnprintf(what, sizeof what, format, args);
    va_end(args);
    snprintf(errors->warnings[errors->n_warnings++], DKV_FIELDS_TEXT_MAX, "%.300s:%zu: %s",
             file->path, at->start_mark.line + 1, what);
}

int dkv_fields_no_memory(dkv_fields_file *file) {
    add_error(file, 0, "out of memory");
    return DKV_ERR_NO_MEMORY;
}

static void list_keys(const dkv_field *fields, size_t n, char *to, size_t size) {
    size_t at = 0;
    for (size_t i = 0; i < n && at < size; i++) {
        at += (size_t)snprintf(to + at, size - at, "%s%s", i ? ", " : "", fields[i].key);
    }
}

/* ---- values ---- */

/* The text of a scalar without quotes; NULL for other values. */
static const char *bare_text(const yaml_node_t *value) {
    bool is_bare =
        value->type == YAML_SCALAR_NODE && value->data.scalar.style == YAML_PLAIN_SCALAR_STYLE;
    return is_bare ? (const char *)value->data.scalar.value : NULL;
}

bool dkv_fields_is_null(const yaml_node_t *value) {
    const char *text = bare_text(value);
    return text && (!*text || strcmp(text, "~") == 0 || strcasecmp(text, "null") == 0);
}

int dkv_fields_truth(const char *text) {
    static const char *const words[] = {"false", "true", "no", "yes", "off",
                                        "on",    "n",    "y",  "0",   "1"};
    for (size_t i = 0; i < sizeof words / sizeof *words; i++) {
        if (strcasecmp(text, words[i]) == 0) return (int)(i % 2);
    }
    return -1;
}

/* Whether it begins with one of U+2018 to U+201F, as word processors write them. */
static bool has_typographic_quote(const char *text) {
    return strncmp(text, "\xe2\x80", 2) == 0 && ((unsigned char)text[2] & 0xf8) == 0x98;
}

const char *dkv_fields_text(dkv_fields_file *file, const char *key, const yaml_node_t *value) {
    const char *text = (const char *)value->data.scalar.value;
    if (value->type != YAML_SCALAR_NODE || strlen(text) != value->data.scalar.length) {
        dkv_fields_error(file, value, "%s: expected a single value", key);
        return NULL;
    }
    if (bare_text(value) && has_typographic_quote(text)) {
        dkv_fields_warn(file, value, "%s: the typographic quotes in %.80s are part of the value",
                        key, text);
    }
    return text;
}

/* Reads a number such as 64, 65_536 or 1.5. Returns the text after it, or NULL if there is none. */
static const char *read_decimal(const char *text, double *out) {
    double digits = 0, divisor = 1;
    bool has_point = false;
    if (!strspn(text, DIGITS)) return NULL;
    for (;; text++) {
        if (*text >= '0' && *text <= '9') {
            digits = digits * 10 + (*text - '0');
            if (has_point) divisor *= 10;
        } else if (*text == '.' && !has_point && strspn(text + 1, DIGITS)) {
            has_point = true;
        } else if (*text != '_') {
            break;
        }
    }
    *out = digits / divisor;
    return digits < 1e30 ? text : NULL;
}

int dkv_fields_number(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                      uint32_t min, uint32_t max, uint32_t *out) {
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    double number = 0;
    const char *rest = read_decimal(text, &number);
    const char *point = strchr(text, '.'); /* 3.0 is 3, but 1.000 may mean a thousand */
    if (!rest || *rest || (point && strcmp(point, ".0") != 0) || number < min || number > max) {
        return dkv_fields_error(file, value, "%s: \"%.80s\" is not a whole number from %u to %u",
                                key, text, min, max);
    }
    *out = (uint32_t)number;
    return DKV_OK;
}

/* The size of a unit as a power of two, or −1 for an unknown unit. */
static int shift_of(const char *unit) {
    static const char prefixes[] = "kKmMgGtT";
    if (!*unit || strcasecmp(unit, "B") == 0 || strcasecmp(unit, "bytes") == 0) return 0;
    const char *prefix = strchr(prefixes, *unit++);
    if (*unit == 'i' || *unit == 'I') unit++;
    if (*unit == 'b' || *unit == 'B') unit++;
    return prefix && !*unit ? 10 * (int)((prefix - prefixes) / 2 + 1) : -1;
}

int dkv_fields_size(dkv_fields_file *file, const char *key, const yaml_node_t *value, uint64_t min,
                    uint64_t max, uint64_t *out) {
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    double size = 0;
    const char *unit = read_decimal(text, &size);
    if (unit && strncmp(unit, NO_BREAK_SPACE, 2) == 0) unit += 2;
    int shift = unit ? shift_of(unit + strspn(unit, " ")) : -1;
    if (shift > 0) size *= (double)(UINT64_C(1) << shift);
    if (shift < 0 || size < (double)min || size > (double)max) {
        return dkv_fields_error(
            file, value,
            "%s: \"%.80s\" is not a size from %" PRIu64 " MiB to %" PRIu64
            " MiB (a number such as 64 or 1.5 with KiB, MiB, GiB or TiB; without a unit: bytes)",
            key, text, min >> MIB_SHIFT, max >> MIB_SHIFT);
    }
    *out = (uint64_t)size;
    return DKV_OK;
}

int dkv_fields_bool(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    bool yes = dkv_fields_truth(text) == 1;
    memcpy(to, &yes, sizeof yes);
    if (dkv_fields_truth(text) >= 0) return DKV_OK;
    return dkv_fields_error(file, value, "%s: \"%.80s\" is not true or false", key, text);
}

int dkv_fields_string(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to) {
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    if (!text[0]) return dkv_fields_error(file, value, "%s: the value is missing", key);
    char *copy = strdup(text);
    if (!copy) return dkv_fields_no_memory(file);
    memcpy(to, &copy, sizeof copy);
    return DKV_OK;
}

/* ---- paths ---- */

char *dkv_fields_resolve(const dkv_fields_file *file, const char *path) {
    const char *slash = strrchr(file->path, '/');
    size_t prefix = *path == '/' || !slash ? 0 : (size_t)(slash - file->path) + 1;
    char *resolved = malloc(prefix + strlen(path) + 1);
    if (!resolved) return NULL;
    memcpy(resolved, file->path, prefix);
    strcpy(resolved + prefix, path);
    return resolved;
}

/* The beginning of the rest of a path, and what it stands for. */
typedef struct piece {
    size_t written;   /* its length in the file */
    const char *text; /* NULL: it has no value */
    size_t len;
} piece;

/* For ~ and ~user. */
static piece home_piece(const char *at) {
    char user[LOGIN_NAME_MAX];
    size_t written = strcspn(at, "/");
    snprintf(user, sizeof user, "%.*s", (int)written - 1, at + 1);
    const struct passwd *entry = *user ? getpwnam(user) : NULL;
    const char *home = entry ? entry->pw_dir : NULL;
    if (!*user) home = getenv("HOME");
    return home && *home ? (piece){written, home, strlen(home)} : (piece){written, NULL, 0};
}

/* For $NAME, ${NAME}, ${NAME:-default} and $$. An empty variable counts as not set. */
static piece variable_piece(const char *at) {
    char name[256];
    bool has_braces = at[1] == '{';
    const char *begin = at + 1 + has_braces, *end = begin + strspn(begin, VARIABLE_CHARACTERS);
    if (!has_braces && end == begin) return (piece){at[1] == '$' ? 2 : 1, "$", 1};
    snprintf(name, sizeof name, "%.*s", (int)(end - begin), begin);
    const char *value = getenv(name), *close = has_braces ? strchr(end, '}') : end - 1;
    if (!close) return (piece){strlen(at), NULL, 0};
    size_t written = (size_t)(close + 1 - at), inner = (size_t)(close + 1 - end);
    bool has_default = has_braces && strncmp(end, ":-", 2) == 0 && !memchr(end, '$', inner);
    if (has_braces && close != end && !has_default) return (piece){written, NULL, 0};
    if (value && *value) return (piece){written, value, strlen(value)};
    return has_default ? (piece){written, end + 2, inner - 3} : (piece){written, NULL, 0};
}

static int expand(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                  char to[PATH_MAX]) {
    const char *text = (const char *)value->data.scalar.value;
    size_t len = 0;
    for (const char *at = text; *at;) {
        piece next = {1, at, 1};
        if (*at == '$') next = variable_piece(at);
        if (*at == '~' && at == text) next = home_piece(at);
        if (!next.text && memmem(at + 1, next.written - 1, "${", 2)) {
            return dkv_fields_error(file, value, "%s: a default cannot contain a variable", key);
        }
        if (!next.text) {
            return dkv_fields_error(file, value, "%s: %.*s %s", key, (int)next.written, at,
                                    *at == '~' ? "is not a known home directory: write it out"
                                               : "is not a variable that is set; $$ stands for $");
        }
        if (len + next.len >= PATH_MAX) {
            return dkv_fields_error(file, value, "%s: the path is too long", key);
        }
        memcpy(to + len, next.text, next.len);
        len += next.len;
        at += next.written;
    }
    to[len] = 0;
    return len ? DKV_OK : dkv_fields_error(file, value, "%s: the value is missing", key);
}

int dkv_fields_path(dkv_fields_file *file, const char *key, const yaml_node_t *value,
                    bool (*is_in_use)(const char *path), char **out) {
    char expanded[PATH_MAX] = "";
    const char *text = dkv_fields_text(file, key, value);
    if (!text) return DKV_ERR_INVALID;
    bool is_null = dkv_fields_is_null(value);
    if (*text && (is_null || *text == '~' || strchr(text, '$'))) {
        *out = dkv_fields_resolve(file, text);
        if (!*out) return dkv_fields_no_memory(file);
        if (is_in_use(*out)) {
            dkv_fields_warn(file, value,
                            "%s: \"%.80s\" is taken literally, because %.160s is in use; give "
                            "that a plain name while the node is stopped",
                            key, text, *out);
            return DKV_OK;
        }
        free(*out);
        *out = NULL;
    }
    if (is_null) {
        return dkv_fields_error(file, value, "%s: the value is missing%s", key,
                                *text ? ": in YAML, null and ~ stand for no value" : "");
    }
    int err = expand(file, key, value, expanded);
    if (err) return err;
    *out = dkv_fields_resolve(file, expanded);
    return *out ? DKV_OK : dkv_fields_no_memory(file);
}

/* ---- mappings ---- */

const yaml_node_t *dkv_fields_node(dkv_fields_file *file, int index) {
    return yaml_document_get_node(&file->document, index);
}

size_t dkv_fields_n_pairs(const yaml_node_t *mapping) {
    return (size_t)(mapping->data.mapping.pairs.top - mapping->data.mapping.pairs.start);
}

static bool is_text(const yaml_node_t *node, const char *text) {
    return node->type == YAML_SCALAR_NODE &&
           strcmp((const char *)node->data.scalar.value, text) == 0;
}

const char *dkv_fields_key(dkv_fields_file *file, const yaml_node_t *mapping, const char *what,
                           size_t i) {
    const yaml_node_pair_t *pairs = mapping->data.mapping.pairs.start;
    const yaml_node_t *node = dkv_fields_node(file, pairs[i].key);
    const char *key = dkv_fields_text(file, what, node);
    for (size_t k = 0; key && k < i; k++) {
        if (!is_text(dkv_fields_node(file, pairs[k].key), key)) continue;
        dkv_fields_error(file, node, "%s: the key %.80s occurs twice", what, key);
        return NULL;
    }
    return key;
}

static int read_field(dkv_fields_file *file, const yaml_node_t *mapping, const char *what, size_t i,
                      const dkv_field *fields, size_t n_fields, bool *present, void *to) {
    const yaml_node_pair_t *pair = &mapping->data.mapping.pairs.start[i];
    const char *key = dkv_fields_key(file, mapping, what, i);
    if (!key) return DKV_ERR_INVALID;
    for (size_t k = 0; k < n_fields; k++) {
        if (strcmp(fields[k].key, key) != 0) continue;
        present[k] = true;
        const yaml_node_t *value = dkv_fields_node(file, pair->value);
        if (fields[k].need == DKV_OPTIONAL && dkv_fields_is_null(value)) return DKV_OK;
        return fields[k].read(file, key, value, (char *)to + fields[k].offset);
    }
    bool is_at_top = mapping == yaml_document_get_root_node(&file->document);
    if (is_at_top && strncmp(key, "x-", 2) == 0) return DKV_OK;
    if (strstr(key, NO_BREAK_SPACE)) {
        return dkv_fields_error(file, dkv_fields_node(file, pair->key),
                                "%s: replace the no-break spaces in the key %.80s", what, key);
    }
    char allowed[200];
    list_keys(fields, n_fields, allowed, sizeof allowed);
    return dkv_fields_error(file, dkv_fields_node(file, pair->key),
                            "%s: unknown key %.80s; allowed keys: %s", what, key, allowed);
}

int dkv_fields_mapping(dkv_fields_file *file, const yaml_node_t *mapping, const char *what,
                       const dkv_field *fields, size_t n_fields, void *to) {
    bool present[DKV_FIELDS_MAX] = {false};
    bool is_empty = dkv_fields_is_null(mapping);
    if (mapping->type != YAML_MAPPING_NODE && !is_empty) {
        return dkv_fields_error(file, mapping, "%s: expected \"key: value\" pairs", what);
    }
    int err = DKV_OK;
    size_t n = is_empty ? 0 : dkv_fields_n_pairs(mapping);
    for (size_t i = 0; i < n && !dkv_fields_is_full(file); i++) {
        int field_err = read_field(file, mapping, what, i, fields, n_fields, present, to);
        if (field_err == DKV_ERR_NO_MEMORY) return field_err;
        if (field_err) err = field_err;
    }
    for (size_t k = 0; k < n_fields; k++) {
        if (fields[k].need != DKV_REQUIRED || present[k]) continue;
        err = dkv_fields_error(file, mapping, "%s: the key %s is missing", what, fields[k].key);
    }
    return err;
}

/* ---- aliases and merge keys ---- */

#define TOO_DEEP "more than %u lists and mappings are inside each other"

static int spend(dkv_fields_file *file, const yaml_node_t *at, size_t bytes, size_t *left) {
    if (bytes > *left) {
        return dkv_fields_error(file, at, "the aliases make the file larger than %u MiB",
                                DKV_FIELDS_EXPANDED_MIB);
    }
    *left -= bytes;
    return DKV_OK;
}

/* Appends those pairs of `from` whose keys the mapping with the index `into` lacks. */
static int merge(dkv_fields_file *file, int into, const yaml_node_t *from, size_t *left) {
    if (from->type != YAML_MAPPING_NODE) {
        return dkv_fields_error(file, from, "<<: expected an alias of \"key: value\" pairs");
    }
    const yaml_node_t *mapping = dkv_fields_node(file, into);
    size_t n_own = dkv_fields_n_pairs(mapping), n = dkv_fields_n_pairs(from);
    int err = spend(file, mapping, n_own * n, left);
    for (size_t i = 0; i < n && !err; i++) {
        yaml_node_pair_t pair = from->data.mapping.pairs.start[i];
        const char *key = dkv_fields_text(file, "<<", dkv_fields_node(file, pair.key));
        if (!key) return DKV_ERR_INVALID;
        bool has_key = false;
        for (size_t k = 0; k < n_own && !has_key; k++) {
            has_key = is_text(dkv_fields_node(file, mapping->data.mapping.pairs.start[k].key), key);
        }
        if (has_key) continue;
        if (!yaml_document_append_mapping_pair(&file->document, into, pair.key, pair.value)) {
            err = dkv_fields_no_memory(file);
        }
    }
    return err;
}

/* Replaces the merge keys of a mapping. Its own keys count first, then the earlier sources. */
static int merge_all(dkv_fields_file *file, int index, size_t *left) {
    yaml_node_t *mapping = yaml_document_get_node(&file->document, index);
    int err = DKV_OK;
    for (size_t i = 0; i < dkv_fields_n_pairs(mapping) && !err;) {
        yaml_node_pair_t *pair = &mapping->data.mapping.pairs.start[i];
        const char *key = bare_text(dkv_fields_node(file, pair->key));
        if (!key || strcmp(key, "<<") != 0) {
            i++;
            continue;
        }
        const yaml_node_t *from = dkv_fields_node(file, pair->value);
        mapping->data.mapping.pairs.top--;
        memmove(pair, pair + 1, (dkv_fields_n_pairs(mapping) - i) * sizeof *pair);
        if (from->type != YAML_SEQUENCE_NODE) {
            err = merge(file, index, from, left);
            continue;
        }
        const yaml_node_item_t *item = from->data.sequence.items.start;
        for (; item < from->data.sequence.items.top && !err; item++) {
            err = merge(file, index, dkv_fields_node(file, *item), left);
        }
    }
    return err;
}

/* Visits a value as if its aliases were written out, to check the limits, and merges. */
/* NOLINTNEXTLINE(misc-no-recursion): at most DKV_FIELDS_DEPTH_MAX deep */
static int unfold(dkv_fields_file *file, int index, unsigned depth, size_t *left) {
    const yaml_node_t *node = dkv_fields_node(file, index);
    if (node->type == YAML_SCALAR_NODE) {
        return spend(file, node, VALUE_BYTES + node->data.scalar.length, left);
    }
    if (depth == DKV_FIELDS_DEPTH_MAX) {
        return dkv_fields_error(file, node, TOO_DEEP, DKV_FIELDS_DEPTH_MAX);
    }
    int err = spend(file, node, VALUE_BYTES, left);
    if (node->type == YAML_SEQUENCE_NODE) {
        const yaml_node_item_t *item = node->data.sequence.items.start;
        for (; item < node->data.sequence.items.top && !err; item++) {
            err = unfold(file, *item, depth + 1, left);
        }
        return err;
    }
    if (!err && dkv_fields_n_pairs(node) > DKV_FIELDS_PAIRS_MAX) {
        return dkv_fields_error(file, node, "more than %u keys", DKV_FIELDS_PAIRS_MAX);
    }
    for (size_t i = 0; i < dkv_fields_n_pairs(node) && !err; i++) {
        yaml_node_pair_t pair = node->data.mapping.pairs.start[i];
        err = unfold(file, pair.key, depth + 1, left);
        if (!err) err = unfold(file, pair.value, depth + 1, left);
    }
    return err ? err : merge_all(file, index, left);
}

/* ---- the file ---- */

/* Refuses what takes libyaml's loader quadratic time. Leaves wrong syntax to the loader. */
static int check_tokens(dkv_fields_file *file, const uint8_t *text, size_t len) {
    yaml_parser_t parser;
    if (!yaml_parser_initialize(&parser)) return dkv_fields_no_memory(file);
    yaml_parser_set_input_string(&parser, text, len);
    unsigned depth = 0, names = 0;
    int err = DKV_OK;
    yaml_token_t token;
    while (!err && yaml_parser_scan(&parser, &token) && token.type != YAML_NO_TOKEN) {
        yaml_token_type_t type = token.type;
        yaml_node_t at = {.start_mark = token.start_mark};
        yaml_token_delete(&token);
        if (type == YAML_BLOCK_SEQUENCE_START_TOKEN || type == YAML_BLOCK_MAPPING_START_TOKEN ||
            type == YAML_FLOW_SEQUENCE_START_TOKEN || type == YAML_FLOW_MAPPING_START_TOKEN) {
            depth++;
        } else if (type == YAML_BLOCK_END_TOKEN || type == YAML_FLOW_SEQUENCE_END_TOKEN ||
                   type == YAML_FLOW_MAPPING_END_TOKEN) {
            if (depth) depth--;
        } else if (type == YAML_ANCHOR_TOKEN || type == YAML_ALIAS_TOKEN ||
                   type == YAML_TAG_DIRECTIVE_TOKEN) {
            names++;
        }
        if (depth > DKV_FIELDS_DEPTH_MAX) {
            err = dkv_fields_error(file, &at, TOO_DEEP, DKV_FIELDS_DEPTH_MAX);
        } else if (names > DKV_FIELDS_NAMES_MAX) {
            err = dkv_fields_error(file, &at, "more than %u anchors and aliases",
                                   DKV_FIELDS_NAMES_MAX);
        }
    }
    yaml_parser_delete(&parser);
    return err;
}

/* What an editor or copying has left in a line, which counts from 0; NULL if nothing is found. */
static const char *stray_character(const uint8_t *text, size_t len, size_t line) {
    size_t at = 0;
    for (; at < len && line; at++) line -= text[at] == '\n';
    size_t begin = at;
    while (at < len && (text[at] == ' ' || text[at] == '-')) at++;
    if (at < len && text[at] == '\t') return "indent with spaces, not with a tab";
    if (at < len && text[at] == '`') return "remove the ``` of Markdown";
    for (; at + 1 < len && text[at] != '\n' && text[at] != '#'; at++) {
        if (memcmp(text + at, NO_BREAK_SPACE, 2) == 0) return "replace the no-break space";
        bool is_ipv6 = memcmp(text + at, "]:", 2) == 0 && at + 2 < len && isdigit(text[at + 2]);
        if (is_ipv6 && !memchr(text + begin, '"', at - begin)) return "put the address in quotes";
    }
    return NULL;
}

static int syntax_error(dkv_fields_file *file, const yaml_parser_t *parser, const uint8_t *text,
                        size_t len) {
    if (!parser->problem) return dkv_fields_no_memory(file);
    yaml_node_t at = {.start_mark = parser->problem_mark};
    if (parser->error == YAML_READER_ERROR) {
        at.start_mark.line = 0;
        for (size_t i = 0; i < parser->problem_offset && i < len; i++) {
            at.start_mark.line += text[i] == '\n';
        }
        return dkv_fields_error(file, &at, "wrong encoding (%s): save the file as UTF-8",
                                parser->problem);
    }
    /* A key without a real space after its colon is noticed in the next line. */
    for (size_t back = 0; back <= 1 && back <= at.start_mark.line; back++) {
        const char *stray = stray_character(text, len, at.start_mark.line - back);
        if (!stray) continue;
        at.start_mark.line -= back;
        return dkv_fields_error(file, &at, "not valid YAML: %s", stray);
    }
    /* A missing colon, quote or bracket is only noticed later. */
    const char *context = parser->context;
    if (!context || strstr(context, "block") || parser->context_mark.line == at.start_mark.line) {
        return dkv_fields_error(file, &at, "not valid YAML: %s", parser->problem);
    }
    at.start_mark = parser->context_mark;
    return dkv_fields_error(file, &at, "not valid YAML: %s that begins here, %s in line %zu",
                            context, parser->problem, parser->problem_mark.line + 1);
}

/* Keys after a further "---" must not be dropped silently. */
static int check_end(dkv_fields_file *file, yaml_parser_t *parser, const uint8_t *text,
                     size_t len) {
    int err = DKV_OK;
    for (bool has_more = true; has_more && !err;) {
        yaml_document_t next;
        if (!yaml_parser_load(parser, &next)) return syntax_error(file, parser, text, len);
        const yaml_node_t *root = yaml_document_get_root_node(&next);
        has_more = root != NULL;
        if (root && !dkv_fields_is_null(root)) {
            err = dkv_fields_error(file, root, "a second YAML document: remove the --- before it");
        }
        yaml_document_delete(&next);
    }
    return err;
}

static int parse(dkv_fields_file *file, const uint8_t *text, size_t len,
                 int (*read)(dkv_fields_file *file, const yaml_node_t *root)) {
    yaml_parser_t parser;
    if (!yaml_parser_initialize(&parser)) return dkv_fields_no_memory(file);
    yaml_parser_set_input_string(&parser, text, len);
    int err;
    if (!yaml_parser_load(&parser, &file->document)) {
        err = syntax_error(file, &parser, text, len);
    } else {
        size_t left = (size_t)DKV_FIELDS_EXPANDED_MIB << MIB_SHIFT;
        const yaml_node_t *root = yaml_document_get_root_node(&file->document);
        err = root ? check_end(file, &parser, text, len)
                   : dkv_fields_error(file, NULL, "the file is empty");
        if (!err) err = unfold(file, 1, 0, &left); /* the root has the index 1 */
        if (!err) err = read(file, root);
        yaml_document_delete(&file->document);
    }
    yaml_parser_delete(&parser);
    return err;
}

/* Reads the file's bytes; *text is owned by the caller. */
static int read_file(dkv_fields_file *file, uint8_t **text, size_t *len) {
    FILE *stream = fopen(strcmp(file->path, "-") == 0 ? "/dev/stdin" : file->path, "rb");
    if (!stream) return dkv_fields_error(file, NULL, "cannot be read: %s", strerror(errno));
    int err = DKV_OK;
    uint8_t *bytes = malloc(DKV_FIELDS_FILE_MAX + 1);
    if (!bytes) {
        err = dkv_fields_no_memory(file);
        goto done;
    }
    *len = fread(bytes, 1, DKV_FIELDS_FILE_MAX + 1, stream);
    if (ferror(stream)) {
        err = dkv_fields_error(file, NULL, "cannot be read: %s", strerror(errno));
    } else if (*len > DKV_FIELDS_FILE_MAX) {
        err = dkv_fields_error(file, NULL, "larger than %u bytes", DKV_FIELDS_FILE_MAX);
    }
done:
    fclose(stream);
    if (err) {
        free(bytes);
    } else {
        *text = bytes;
    }
    return err;
}

int dkv_fields_load(const char *path, dkv_fields_errors *errors, void *user,
                    int (*read)(dkv_fields_file *file, const yaml_node_t *root)) {
    dkv_fields_file file = {.path = path, .errors = errors, .user = user};
    uint8_t *text = NULL;
    size_t len = 0;
    errors->n = errors->n_warnings = 0;
    int err = read_file(&file, &text, &len);
    if (!err) err = check_tokens(&file, text, len);
    if (!err) err = parse(&file, text, len, read);
    free(text);
    return err;
}
