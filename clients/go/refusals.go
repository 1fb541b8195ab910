package disque

// This file has the server's rules for the options of a job, for jobs that reach no server when they are enqueued.
// refusals_test.go compares them with a server.

import (
	"fmt"
	"math"
	"slices"
)

const (
	maxAttributes, maxAttributeBytes = 16, 4096
	// maxNameBytes is the limit of a key and of a group's name.
	maxNameBytes = 1024
	// maxMembers is the limit of AFTER, and also of all jobs of one ADDJOBS together.
	maxMembers = 100_000
)

// refusal returns the error with which any server would answer these options, or nil.
func (a *addition) refusal() error {
	isTooLong := func(name string) bool { return len(name) > maxNameBytes }
	var reason string
	switch {
	case !attributesFit(a.attributes):
		reason = "a job has at most 16 attributes with 4096 bytes of names and values in all; put the rest into its body"
	case isTooLong(a.key) || slices.ContainsFunc(a.keys, isTooLong):
		reason = "the key of DEDUP has 1 to 1024 bytes; take a hash of a longer one"
	case isTooLong(a.group):
		reason = "GROUP takes a name of 1 to 1024 bytes"
	case a.at.UTC().Year() < 0 || a.at.UTC().Year() > 9999:
		reason = "AT must be a time with its offset, such as 2027-03-01T09:00:00+02:00, or milliseconds since 1970"
	case a.replicas > math.MaxUint16:
		reason = "REPLICATE must be between 1 and 65535"
	case a.maxAttempts != nil && int64(*a.maxAttempts) > math.MaxUint32:
		reason = fmt.Sprintf("max-deliveries must be a whole number, not '%d'", *a.maxAttempts)
	case a.runsAtMostOnce() && a.replicas > 1:
		reason = "With RETRY set to 0 please explicitly set  REPLICATE to 1 (at-most-once delivery)"
	case a.runsAtMostOnce() && a.group != "":
		reason = "GROUP keeps its order by confirmations and leases; leave ASYNC and RETRY 0 away"
	case len(a.memberIDs()) > maxMembers:
		reason = "AFTER takes at most 100000 job IDs; split them among several jobs, and wait for those"
	case len(a.memberIDs())*len(a.data) > maxMembers:
		reason = "The bodies of one ADDJOBS times its AFTER count may be at most 100000; send fewer bodies at once"
	default:
		return nil
	}
	return &ServerError{"ERR", "ERR " + reason}
}

// attributesFit checks after each pair, as the server does. A later pair replaces an earlier one with its name.
func attributesFit(pairs []string) bool {
	sizes, total := map[string]int{}, 0
	for pair := range slices.Chunk(pairs, 2) {
		size := len(pair[0]) + len(pair[1])
		total += size - sizes[pair[0]]
		if sizes[pair[0]] = size; len(sizes) > maxAttributes || total > maxAttributeBytes {
			return false
		}
	}
	return true
}
