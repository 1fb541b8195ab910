package disque

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// maxFieldDepth bounds the search for a field, which reads the data once for each level.
const maxFieldDepth = 16

// A member is a field of a JSON object, or an element of an array.
type member struct {
	name  string
	value json.RawMessage
	// before and after enclose a value, so that it is the only member.
	before, after string
}

// failingField returns the path of the field that has caused a decoding error, such as "stops.1.at", or else "".
//
// encoding/json names no field if a type's own UnmarshalJSON fails, as that of time.Time does. So this decodes the
// members one at a time, and descends into the first that fails in the same way.
func failingField(data []byte, target reflect.Type, cause error) string {
	var path []string
	var before, after string
	failsAlike := func(part string) bool {
		err := decodeJSON([]byte(before+part+after), reflect.New(target).Interface())
		return err != nil && err.Error() == cause.Error()
	}
	for range maxFieldDepth {
		members, empty := membersOf(data)
		// If the value fails without any member, none of them is the cause.
		if len(members) == 0 || failsAlike(empty) {
			break
		}
		at := slices.IndexFunc(members, func(m member) bool { return failsAlike(m.before + string(m.value) + m.after) })
		if at < 0 {
			break
		}
		found := members[at]
		path, data = append(path, found.name), found.value
		before, after = before+found.before, found.after+after
	}
	return strings.Join(path, ".")
}

// membersOf splits an object or an array, and also returns the JSON of an empty one.
func membersOf(data []byte) (members []member, empty string) {
	var object map[string]json.RawMessage
	if json.Unmarshal(data, &object) == nil {
		for _, name := range slices.Sorted(maps.Keys(object)) {
			quoted, _ := json.Marshal(name)
			members = append(members, member{name, object[name], "{" + string(quoted) + ":", "}"})
		}
		return members, "{}"
	}
	var array []json.RawMessage
	if json.Unmarshal(data, &array) == nil {
		for index, value := range array {
			members = append(members, member{strconv.Itoa(index), value, "[", "]"})
		}
	}
	return members, "[]"
}
