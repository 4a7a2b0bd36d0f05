// A client of Redis, written with go-redis, uses a dkv cluster: once as a single server, and once as
// a Redis cluster.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

// check ends the program if a condition does not hold.
func check(holds bool, what string, found any) {
	if !holds {
		fmt.Printf("%s: %v\n", what, found)
		os.Exit(1)
	}
}

func use(ctx context.Context, client redis.UniversalClient, name string) {
	key := name + " greeting"
	err := client.Set(ctx, key, "hello", 0).Err()
	check(err == nil, "SET", err)
	value, err := client.Get(ctx, key).Result()
	check(err == nil && value == "hello", "GET", value)

	answers, err := client.Pipelined(ctx, func(pipe redis.Pipeliner) error {
		for i := range 200 {
			pipe.Set(ctx, fmt.Sprintf("%s %d", name, i), i, 0)
		}
		return nil
	})
	check(err == nil && len(answers) == 200, "pipeline", err)
	for i := range 200 {
		number, err := client.Get(ctx, fmt.Sprintf("%s %d", name, i)).Int()
		check(err == nil && number == i, "GET after a pipeline", err)
	}

	deleted, err := client.Del(ctx, key).Result()
	check(err == nil && deleted == 1, "DEL", deleted)
	err = client.Get(ctx, key).Err()
	check(errors.Is(err, redis.Nil), "GET of a deleted key", err)
	err = client.LPush(ctx, name+" list", "value").Err()
	check(err == nil, "LPUSH", err)
	fmt.Println("ok", name)
}

// countOnce sends pipelines whose SET fails, because a node is down. go-redis repeats a whole
// pipeline after some errors. In a transaction, a majority is enough for a SET, unless it has so many
// keys that it runs as a batch.
func countOnce(ctx context.Context, client *redis.Client) {
	for name, pipe := range map[string]redis.Pipeliner{
		"pipeline": client.Pipeline(), "transaction": client.TxPipeline(),
		"batch": client.TxPipeline(),
	} {
		set := pipe.Set(ctx, "last visit", "now", 0)
		pipe.Incr(ctx, name)
		for i := 0; name == "batch" && i < 10000; i++ {
			pipe.Incr(ctx, fmt.Sprint("further ", i))
		}
		_, _ = pipe.Exec(ctx)
		check((set.Err() == nil) == (name == "transaction"), "the SET of the "+name, set.Err())
		count, err := client.Get(ctx, name).Int()
		check(err == nil && count == 1, "the counter of the "+name, count)
	}
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	single := redis.NewClient(&redis.Options{Addr: os.Args[1]})
	defer single.Close()
	if os.Getenv("A_NODE_IS_DOWN") != "" {
		countOnce(ctx, single)
		return
	}
	use(ctx, single, "single")
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: os.Args[1:]})
	defer cluster.Close()
	use(ctx, cluster, "cluster")
	size, err := cluster.DBSize(ctx).Result()
	check(err == nil && size == single.DBSize(ctx).Val(), "DBSIZE of the cluster client", size)
}
