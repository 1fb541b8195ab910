package disque

// This file reads the signs in the jobs of releases before 0.14.0, which had no marker. docs/reference/task-format.md
// lists them.

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strings"
)

// twoSpaces matches a body that has them after its data.
var twoSpaces = regexp.MustCompile(`^\{"\$after":(?s:.*)  \}$|  $`)

// hasOldMarker reports whether a task has added the job with this body and this reply of SHOW.
func hasOldMarker(body []byte, job fields) bool {
	return strings.HasPrefix(job.text("key"), resendPrefix) || twoSpaces.Match(bytes.TrimSuffix(body, []byte(onlyIfSucceeded)))
}

// hasOldDeliveryLimit reports whether the job has a limit, as every task's job had. A plain job may have one too.
func hasOldDeliveryLimit(job fields) bool {
	return job.has("max-deliveries") || job.has("default-max-deliveries")
}

// isOldBarrier reports whether the job only marks the end of a group.
func isOldBarrier(body []byte) bool {
	if !bytes.Contains(body, []byte(`"$barrier"`)) {
		return false
	}
	var object map[string]json.RawMessage
	return json.Unmarshal(body, &object) == nil && len(object) == 1 && string(object["$barrier"]) == "true"
}

// unsetSuffix ends the name of a field that renameOldUnset has found.
const unsetSuffix = " " + unsetKey

// renameOldUnset moves the sign of an unset field from the white space before its colon into its name, where decoding
// keeps it. A JSON string cannot contain a raw tab.
func renameOldUnset(data []byte) []byte {
	return bytes.ReplaceAll(data, []byte("\" \t :"), []byte(unsetSuffix+`":`))
}

func isRenamedUnset(name string) bool { return strings.HasSuffix(name, unsetSuffix) }
