// asynq. Its workers poll, and here they sleep only briefly if they find no job. A producer
// schedules its tasks for later if DELAY is set.
package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/hibiken/asynq"
)

var server = asynq.RedisClientOpt{Addr: os.Getenv("ADDRESS")}

var pipe = sync.OnceValue(func() *os.File {
	log.Print("first job")
	file, err := os.OpenFile(os.Getenv("FINISHED"), os.O_WRONLY, 0)
	if err != nil {
		log.Fatal(err)
	}
	return file
})

func finish(_ context.Context, job *asynq.Task) error {
	_, err := fmt.Fprintf(pipe(), "%s\n", bytes.TrimRight(job.Payload(), "x"))
	return err
}

func produce() {
	client := asynq.NewClient(server)
	var options []asynq.Option
	if delay, err := time.ParseDuration(os.Getenv("DELAY")); err == nil {
		options = append(options, asynq.ProcessIn(delay))
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if lines.Text() == "" {
			fmt.Println()
			continue
		}
		payload := []byte(lines.Text() + strings.Repeat("x", 100))
		if _, err := client.Enqueue(asynq.NewTask("finish", payload), options...); err != nil {
			log.Fatal(err)
		}
	}
}

func main() {
	if os.Args[1] == "produce" {
		produce()
		return
	}
	settings := asynq.Config{Concurrency: 1, TaskCheckInterval: 10 * time.Millisecond}
	log.Fatal(asynq.NewServer(server, settings).Run(asynq.HandlerFunc(finish)))
}
