// Adds a job for each address on standard input.
package main

import (
	"bufio"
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
		// The key makes a resend return the first job's ID. The window keeps the key after that job has finished.
		id, err := disque.call("ADDJOB", "emails", body, 2000, "DEDUP", "welcome:"+to, "WINDOW", "2m")
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("added", id, "for", to)
	}
}
