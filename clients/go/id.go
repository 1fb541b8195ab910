package disque

import (
	"regexp"
	"strings"
)

var jobID = regexp.MustCompile(`^D-[0-9a-f]{8}-[\w+/-]{24}-[0-9a-f]{4}$`)

// urlSafe gives a job ID the other spelling that the server accepts.
var urlSafe = strings.NewReplacer("+", "-", "/", "_")

// runsAtMostOnce reads the lowest bit of a job's ID.
func runsAtMostOnce(id string) bool { return strings.Contains("02468ace", id[len(id)-1:]) }
