// Sends pipelines of INCRs with the default retries of go-redis until its standard input ends. Then
// it prints how many were confirmed for each key. Arguments: the address, the number of keys, and the
// sizes of the pipelines.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	ctx := context.Background()
	client := redis.NewClient(&redis.Options{Addr: os.Args[1]})
	keys, _ := strconv.Atoi(os.Args[2])
	sizes, confirmed, ended := os.Args[3:], make([]int, keys), make(chan bool)
	go func() {
		io.Copy(io.Discard, os.Stdin)
		close(ended)
	}()
	for turn := 0; ; turn++ {
		select {
		case <-ended:
			for _, count := range confirmed {
				fmt.Println(count)
			}
			return
		case <-time.After(200 * time.Millisecond):
		}
		size, _ := strconv.Atoi(sizes[turn%len(sizes)])
		pipe, answers := client.Pipeline(), make([]*redis.IntCmd, size)
		for i := range size {
			answers[i] = pipe.Incr(ctx, fmt.Sprintf("go%d", i*keys/size))
		}
		pipe.Exec(ctx)
		for i, answer := range answers {
			if answer.Err() == nil && answer.Val() > 0 {
				confirmed[i*keys/size]++
			}
		}
	}
}
