/* Planted bugs, which show that the simulator finds such bugs. A build with PLANT=1 contains all of
 * them and activates the chosen one. In every other build DKV_PLANTED is 0, and the compiler
 * removes the planted code. */
#ifndef DKV_BASE_PLANT_H
#define DKV_BASE_PLANT_H

#ifdef DKV_PLANTS
/* Each use declares its own flag, so a new bug recompiles only its file and the list in plant.c. */
#define DKV_PLANTED(name)                \
    __extension__({                      \
        extern _Bool dkv_planted_##name; \
        dkv_planted_##name;              \
    })
#else
#define DKV_PLANTED(name) 0
#endif

/* Activates one bug for the whole process, or none if `name` is NULL. INVALID for an unknown name,
 * and for any name in a build without planted bugs. */
int dkv_plant_choose(const char *name);

#endif
