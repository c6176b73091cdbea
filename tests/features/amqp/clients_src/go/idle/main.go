// Idle consumers for benches/amqp, each on its own connection. Arguments: address, consumers, queues.
//
// Prints "ready" once all are attached. When standard input ends, it checks that each queue still delivers.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/Azure/go-amqp"
)

// The prefetch of Qpid JMS. The libraries also have the same idle timeout, one minute.
const credit = 1000
const concurrentAttaches = 16

var ctx, capabilities = context.Background(), []string{"queue"}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func session() *amqp.Session {
	connection := must(amqp.Dial(ctx, "amqp://"+os.Args[1], &amqp.ConnOptions{SASLType: amqp.SASLTypeAnonymous()}))
	return must(connection.NewSession(ctx, nil))
}

func queue(number int) string { return fmt.Sprintf("idle-%d", number) }

func main() {
	consumers, queues := must(strconv.Atoi(os.Args[2])), must(strconv.Atoi(os.Args[3]))
	options := &amqp.ReceiverOptions{SourceCapabilities: capabilities, Credit: credit}
	delivered := make(chan struct{}, queues)
	var attaching sync.WaitGroup
	for first := range concurrentAttaches {
		attaching.Go(func() {
			for number := first; number < consumers; number += concurrentAttaches {
				receiver := must(session().NewReceiver(ctx, queue(number%queues), options))
				go func() {
					for {
						check(receiver.AcceptMessage(ctx, must(receiver.Receive(ctx, nil))))
						delivered <- struct{}{}
					}
				}()
			}
		})
	}
	attaching.Wait()
	fmt.Println("ready")

	must(io.Copy(io.Discard, os.Stdin))
	sending := session()
	for number := range min(queues, consumers) {
		sender := must(sending.NewSender(ctx, queue(number), &amqp.SenderOptions{TargetCapabilities: capabilities}))
		check(sender.Send(ctx, amqp.NewMessage([]byte("wake up")), nil))
		check(sender.Close(ctx))
		select {
		case <-delivered:
		case <-time.After(time.Minute):
			log.Fatalf("no consumer of %s received the message", queue(number))
		}
	}
}
