// The worker program `go` of the fault matrix. ../../faults/README.md has its contract.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"disque"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	var options []disque.Option
	if authority := os.Getenv("FAULTS_CA"); authority != "" {
		certificate := must(tls.LoadX509KeyPair(os.Getenv("FAULTS_CERT"), os.Getenv("FAULTS_KEY")))
		config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{certificate}}
		config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(authority)))
		options = append(options, disque.TLS(config))
	}
	client := must(disque.Open(os.Getenv("FAULTS_URL"), options...))
	defer client.Close()
	switch os.Getenv("FAULTS_ROLE") {
	case "add":
		produce(client)
	case "serve":
		go http.Serve(must(net.Listen("tcp", "127.0.0.1:0")), http.NotFoundHandler())
		work(client)
	default:
		work(client)
	}
}

func produce(client *disque.Client) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		queue, body, _ := strings.Cut(lines.Text(), " ")
		name, _, _ := strings.Cut(body, " ")
		if _, err := client.Do(context.Background(), "ADDJOB", queue, body, 4000, "RETRY", os.Getenv("FAULTS_RETRY")); err != nil {
			log.Print(err)
			fmt.Println("failed", name)
		} else {
			fmt.Println("added", name)
		}
	}
}

func work(client *disque.Client) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	worker := disque.NewWorker(client)
	worker.HandleRaw("first", handle)
	worker.HandleRaw("second", handle)
	must(0, worker.Run(ctx))
}

func handle(_ context.Context, job *disque.Job) (result []byte, err error) {
	name, action, _ := strings.Cut(string(job.Body), " ")
	fmt.Println("started", name)
	switch action {
	case "ok":
	case "sleep":
		time.Sleep(2 * time.Second)
	case "hold":
		for err = os.ErrNotExist; err != nil; time.Sleep(20 * time.Millisecond) {
			_, err = os.Stat(filepath.Join(os.Getenv("FAULTS_DIR"), name))
		}
	case "exit":
		panic("this job always panics")
	case "big":
		result = make([]byte, 70_000)
	case "fork":
		child := exec.Command(os.Args[0])
		child.Env, child.Stdin = append(os.Environ(), "FAULTS_ROLE=add"), strings.NewReader("first "+name+".child ok\n")
		err = child.Run()
	default:
		err = errors.New("this job always fails")
	}
	if err == nil {
		fmt.Println("done", name)
	}
	return result, err
}
