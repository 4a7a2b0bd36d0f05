/* The simulated disk of one node: files in memory. The disk knows which bytes would survive a power
 * cut and which exist only in the page cache. Everything random comes from its seed.
 *
 *   durable     what the medium holds
 *   pending     writes and truncations that no SYNC has covered yet, in order; reads see them
 *
 * A job takes effect when it is submitted, so jobs take effect in order. A SYNC or SYNC_DIR makes
 * changes durable when it is completed. After a power cut each 512-byte sector of each pending
 * write survives or not, independently of the others. The same holds for directory changes that no
 * SYNC_DIR has covered. After a failed SYNC, reads still get the pending data from the page cache,
 * but no later SYNC writes it: Linux does the same. A READ that only looks into the page cache
 * finds its bytes there by chance. */
#ifndef DKV_SIM_DISK_H
#define DKV_SIM_DISK_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "model/disk.h"

#define DKV_SIM_SECTOR_BYTES 512u

typedef struct dkv_sim_disk dkv_sim_disk;

/* An empty disk. *out is owned by the caller. NO_MEMORY. */
int dkv_sim_disk_new(uint64_t seed, dkv_sim_disk **out);

/* Makes a disk with the contents that a process sees on `disk`, all of it durable. *out is owned by
 * the caller. NO_MEMORY. */
int dkv_sim_disk_copy(const dkv_sim_disk *disk, dkv_sim_disk **out);

/* Accepts NULL. */
void dkv_sim_disk_del(dkv_sim_disk *disk);

/* Performs the job and fills in its result. The caller completes it later. */
void dkv_sim_disk_submit(dkv_sim_disk *disk, dkv_disk_job *job);

/* Ends a submitted job. A SYNC or SYNC_DIR makes changes durable now. */
void dkv_sim_disk_complete(dkv_sim_disk *disk, dkv_disk_job *job);

/* Submits and completes a job: a dkv_disk_run, where `disk` is a dkv_sim_disk. */
int dkv_sim_disk_run(void *disk, dkv_disk_job *job);

/* The same for a read that must not change the course of events: it uses up no injected failure. */
int dkv_sim_disk_look(void *disk, dkv_disk_job *job);

/* The process dies: its submitted jobs are never completed, the page cache survives. */
void dkv_sim_disk_kill(dkv_sim_disk *disk);

/* The machine loses power: the process dies and pending changes may get lost. */
void dkv_sim_disk_power_cut(dkv_sim_disk *disk);

/* ---- faults ---- */

/* Makes the bytes [from, to) of a file unreadable: reads fail with IO until one of these bytes is
 * written again. NOT_FOUND if there is no such file. PRECONDITION if some of the bytes are not
 * durable, because the page cache holds them. A file has at most one unreadable range: a new one
 * replaces it. */
int dkv_sim_disk_spoil(dkv_sim_disk *disk, dkv_disk_file file, uint64_t from, uint64_t to);

/* Whether any file has an unreadable range. */
bool dkv_sim_disk_is_spoiled(const dkv_sim_disk *disk);

/* Removes all files: a new, empty disk. */
void dkv_sim_disk_wipe(dkv_sim_disk *disk);

/* Flips one bit of a file's durable content. NOT_FOUND if the file has no such byte. */
int dkv_sim_disk_flip(dkv_sim_disk *disk, dkv_disk_file file, uint64_t offset, unsigned bit);

/* Flips a random bit of the log. NOT_FOUND if the log is empty. */
int dkv_sim_disk_flip_any(dkv_sim_disk *disk);

/* Makes all pending writes durable, as the kernel does after some time. */
void dkv_sim_disk_write_back(dkv_sim_disk *disk);

/* Chooses a random durable byte of the files of this kind: *out is its file, with the byte's offset
 * in size_bytes. NOT_FOUND if there is none. */
int dkv_sim_disk_choose_byte(dkv_sim_disk *disk, dkv_file_kind kind, dkv_disk_file *out);

/* The durable content of a file; empty if there is no such file. Borrows until the next job. */
dkv_slice dkv_sim_disk_durable(const dkv_sim_disk *disk, dkv_disk_file file);

/* Removes a random file of the log and returns its name in *out, which may be NULL. NOT_FOUND if
 * there is none. */
int dkv_sim_disk_lose_file(dkv_sim_disk *disk, dkv_disk_file *out);

/* Limits the total size of all files. Writes beyond it fail with NO_SPACE. 0: no limit. */
void dkv_sim_disk_limit(dkv_sim_disk *disk, uint64_t bytes);

/* How many bytes more the files may have. */
uint64_t dkv_sim_disk_free(const dkv_sim_disk *disk);

/* Whether a SPACE job reports the free space of a disk with a limit. By default it is unknown: the
 * disk gets full without a warning. */
void dkv_sim_disk_tell_space(dkv_sim_disk *disk, bool report);

/* The next `count` syncs, or reads, fail with IO. */
void dkv_sim_disk_fail_syncs(dkv_sim_disk *disk, uint32_t count);
void dkv_sim_disk_fail_reads(dkv_sim_disk *disk, uint32_t count);

/* Whether it has a limit, or some of its next jobs will fail. */
bool dkv_sim_disk_has_fault(const dkv_sim_disk *disk);

/* The total size of all files, as the process sees them. */
uint64_t dkv_sim_disk_bytes(const dkv_sim_disk *disk);

#endif
