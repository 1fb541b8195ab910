// Adds a job for each address on standard input.
package main

import (
	"bufio"
	"crypto/rand"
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
		// For two minutes, a resend with the same token returns the first job's ID, and adds no second job.
		id, err := disque.call("ADDJOB", "emails", body, 2000, "ONCE", rand.Text())
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("added", id, "for", to)
	}
}
