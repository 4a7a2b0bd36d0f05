// Mutexes of redsync exclude each other through all nodes of a dkv cluster. The arguments are the
// addresses of three nodes.
package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// check ends the program if a condition does not hold.
func check(holds bool, what string, found any) {
	if !holds {
		fmt.Printf("%s: %v\n", what, found)
		os.Exit(1)
	}
}

// mutex returns a mutex that tries for a minute. One cluster is one server for redsync.
func mutex(client *redis.Client, expiry time.Duration) *redsync.Mutex {
	return redsync.New(goredis.NewPool(client)).NewMutex("lock", redsync.WithExpiry(expiry),
		redsync.WithTries(12000), redsync.WithRetryDelay(5*time.Millisecond))
}

// count increments by GET and SET, which loses updates unless only one client has the lock.
func count(ctx context.Context, client *redis.Client) {
	for range 5 {
		lock := mutex(client, time.Hour)
		err := lock.Lock()
		check(err == nil, "Lock", err)
		seen, _ := client.Get(ctx, "count").Int()
		time.Sleep(2 * time.Millisecond)
		client.Set(ctx, "count", seen+1, 0)
		released, err := lock.Unlock()
		check(released, "Unlock", err)
	}
}

func main() {
	ctx := context.Background()
	var clients []*redis.Client
	var counters sync.WaitGroup
	for _, address := range os.Args[1:] {
		client := redis.NewClient(&redis.Options{Addr: address})
		clients = append(clients, client)
		counters.Go(func() { count(ctx, client) })
		counters.Go(func() { count(ctx, client) })
	}
	counters.Wait()
	other := clients[2]
	total := other.Get(ctx, "count").Val()
	check(total == fmt.Sprint(10*len(clients)), "the count", total)

	first, second := mutex(clients[0], time.Hour), mutex(clients[1], time.Hour)
	err := first.TryLock()
	check(err == nil, "TryLock of a free lock", err)
	check(second.TryLock() != nil, "TryLock of a taken lock", "no error")
	other.Expire(ctx, "lock", 30*time.Minute)
	extended, err := first.Extend()
	check(extended && other.TTL(ctx, "lock").Val() > 30*time.Minute, "Extend", err)

	other.PExpire(ctx, "lock", 50*time.Millisecond)
	err = second.Lock()
	check(err == nil, "Lock after the expiry", err)
	released, _ := first.Unlock()
	check(!released, "Unlock of a lost lock", released)
	released, err = second.Unlock()
	check(released && other.Exists(ctx, "lock").Val() == 0, "Unlock", err)
}
