/* How many I/O threads a node gets if the configuration does not say. */
#ifndef DKV_HOST_CORES_H
#define DKV_HOST_CORES_H

/* The cores that this process may use, by its affinity mask and its control group's quota. */
unsigned dkv_cores_usable(void);

/* The default of `limits.io_threads` for each of `nodes` nodes that share `cores` cores. */
unsigned dkv_cores_io_threads(unsigned cores, unsigned nodes);

#endif
