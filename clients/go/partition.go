package disque

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// maxPartitionBytes is the limit for the percent-encoded key of a partition.
const maxPartitionBytes = 128

// foreignWildcard matches the names that the server refuses in a pattern, as they look like other brokers' wildcards.
var foreignWildcard = regexp.MustCompile(`^\*|\*([.:/]|$)|(^|[.:/])[#>]([.:/]|$)`)

// Partitioned gives a task a queue for each [Partition], named TASK/KEY, so that each customer can have a rate of its
// own. A worker serves all partitions of the task, and also its own queue, which gets the jobs without a partition.
// The partitions take turns, unless the policy's field fair says otherwise.
func Partitioned() Option {
	return Option{"Partitioned", forTask, nil, func(s *settings) { s.isPartitioned = true }}
}

// Partition puts a job into the partition with this key. Its task must be [Partitioned]. In the queue's name, all
// bytes except letters, digits, _ and - are percent-encoded, and the result may have 128 bytes.
func Partition(key string) Option {
	size := len(encodePartition(key))
	err := require(size > 0 && size <= maxPartitionBytes, "the encoded key has %d bytes, not 1 to %d", size, maxPartitionBytes)
	return Option{"Partition", forJob, err, func(s *settings) { s.partition = key }}
}

// encodePartition escapes a key. Otherwise "a.dead" would name the dead letters of "a", and "*" all partitions.
func encodePartition(key string) string {
	var encoded strings.Builder
	for _, b := range []byte(key) {
		if 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9' || b == '_' || b == '-' {
			encoded.WriteByte(b)
		} else {
			fmt.Fprintf(&encoded, "%%%02X", b)
		}
	}
	return encoded.String()
}

// queueOfPartition returns the queue of a task's job with these settings.
func queueOfPartition(task string, job *settings) (string, error) {
	switch {
	case job.partition == "":
		return task, nil
	case !job.isPartitioned:
		return "", errors.New("disque: Partition needs a task with the option Partitioned")
	}
	return task + "/" + encodePartition(job.partition), nil
}

// partitionOf returns the key of the task's partition that has this queue, or "" for the task's own queue.
func partitionOf(task, queue string) string {
	if key, isPartition := strings.CutPrefix(queue, task+"/"); isPartition {
		return unescape(key)
	}
	return ""
}

// checkPartitions refuses a queue whose jobs the pattern of a partitioned task would fetch.
func checkPartitions(queues []*queue) error {
	for _, task := range queues {
		if !task.settings.isPartitioned {
			continue
		}
		for _, other := range queues {
			if strings.HasPrefix(other.name, task.name+"/") {
				return fmt.Errorf("disque: %s is a partition of the task %s; give it another name", other.name, task.name)
			}
		}
	}
	return nil
}
