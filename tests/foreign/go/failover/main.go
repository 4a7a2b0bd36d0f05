// A client for tests/failover.py. Arguments: "sentinel" or "cluster", and the addresses.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	const timeout = 2 * time.Second
	ctx := context.Background()
	var client redis.Cmdable
	if os.Args[1] == "sentinel" {
		client = redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName: "shop", SentinelAddrs: os.Args[2:],
			// It leaves a Sentinel that hangs only if two questions fail within DialTimeout.
			DialTimeout: 5 * time.Second, ReadTimeout: time.Second, MaxRetries: -1,
		})
	} else {
		client = redis.NewClusterClient(&redis.ClusterOptions{
			Addrs: os.Args[2:], DialTimeout: timeout, ReadTimeout: timeout,
			ClusterStateReloadInterval: timeout,
		})
	}
	for ; ; time.Sleep(50 * time.Millisecond) {
		err := client.Set(ctx, "key", "value", 0).Err()
		if err == nil {
			err = client.Incr(ctx, "turns").Err()
		}
		if err != nil {
			log.Print(err)
		}
	}
}
