// Adds a job for each address on standard input.
package main

import (
	"bufio"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log"
	"os"
)

func main() {
	disque := newConnection()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		to := lines.Text()
		body, _ := json.Marshal(map[string]string{"to": to})
		// The key names this one enqueue, so a resend adds no second job. The window keeps it after the job has finished.
		key := make([]byte, 16)
		rand.Read(key)
		id, err := disque.call("ADDJOB", "emails", body, 2000, "DEDUP", hex.EncodeToString(key), "WINDOW", "2m")
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("added", id, "for", to)
	}
}
