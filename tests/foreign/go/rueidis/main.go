// Uses rueidis with its default options.
//
//	rueidis cache ADDRESS            see tests/client_caches.py
//	rueidis lock ADDRESS ADDRESS     one client has a lock until a line comes, and another one waits
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

var input = bufio.NewScanner(os.Stdin)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func cache(address string) {
	client, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{address}})
	check(err)
	for input.Scan() {
		get := client.B().Get().Key(input.Text()).Cache()
		value, err := client.DoCache(context.Background(), get, time.Hour).ToString()
		if rueidis.IsRedisNil(err) {
			value, err = "nil", nil
		}
		check(err)
		fmt.Println(value)
	}
}

func lock(address string) context.CancelFunc {
	locker, err := rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption:   rueidis.ClientOption{InitAddress: []string{address}},
		KeyValidity:    time.Hour, // so only a notice can wake the second client
		ExtendInterval: time.Second,
		TryNextAfter:   time.Minute, // the timeout of a script
	})
	check(err)
	_, release, err := locker.WithContext(context.Background(), "lock")
	check(err)
	fmt.Println("locked")
	return release
}

func main() {
	if os.Args[1] == "cache" {
		cache(os.Args[2])
		return
	}
	release := lock(os.Args[2])
	go func() {
		input.Scan()
		fmt.Println("releasing")
		release()
	}()
	lock(os.Args[3])()
}
