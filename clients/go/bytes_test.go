package disque

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// A valueVector is an example of tests/clients/task-values.json.
type valueVector struct {
	About, Type, JSON string
	Value             any
	IsBare            bool `json:"is_bare"`
}

// readVector returns what a receiver of this type gets, as the vectors print it.
func readVector[T any](vector valueVector, format string) string {
	var data struct {
		Value T `json:"value"`
	}
	var target any = &data
	if vector.IsBare {
		target = &data.Value
	}
	if decodeData([]byte(vector.JSON), target) != nil {
		return "<nil>"
	}
	return fmt.Sprintf(format, data.Value)
}

func TestTheSharedValuesAreRead(t *testing.T) {
	var file struct{ Vectors []valueVector }
	check(t, "the file", json.Unmarshal(must(os.ReadFile("../../tests/clients/task-values.json")), &file), nil)
	check(t, "it has vectors", len(file.Vectors) > 0, true)
	for _, vector := range file.Vectors {
		var got string
		switch vector.Type {
		case "bytes":
			got = readVector[[]byte](vector, "%x")
		case "text":
			got = readVector[string](vector, "%s")
		case "integer":
			got = readVector[int64](vector, "%d")
		case "float":
			got = readVector[float64](vector, "%v")
		case "map of lists of bytes":
			lists := map[string][]string{}
			for key, list := range must(dataValue[map[string][][]byte](vector.JSON)) {
				for _, each := range list {
					lists[key] = append(lists[key], fmt.Sprintf("%x", each))
				}
			}
			got = fmt.Sprint(lists)
		}
		check(t, vector.About, got, fmt.Sprint(vector.Value))
	}
}

func dataValue[T any](body string) (T, error) {
	data, _, err := dataOf[struct{ Value T }]("task", []byte(body))
	return data.Value, err
}

// attachment writes and reads itself, as many types do to add a field.
type attachment struct{ Content []byte }

func (a attachment) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]any{"content": a.Content})
}

func (a *attachment) UnmarshalJSON(data []byte) error {
	type plain attachment
	return json.Unmarshal(data, (*plain)(a))
}

func TestEachOutermostObjectListsItsBytes(t *testing.T) {
	hi := []byte("hi")
	type nothing struct {
		A []byte
		B []byte `json:",omitempty"`
		C [2]byte
		D json.RawMessage
	}
	for want, data := range map[string]any{
		`{"a/b":["aGk="],"aGk=":1,"$disque.types":{"/a~1b/0":"base64"}}`:    map[string]any{"a/b": [][]byte{hi}, "aGk=": 1},
		`[{"content":"aGk=","$disque.types":{"/content":"base64"}},"aGk="]`: []any{attachment{hi}, hi},
		`"aGk="`:                     hi,
		`{"A":null,"C":[1,2],"D":1}`: nothing{nil, []byte{}, [2]byte{1, 2}, json.RawMessage("1")},
	} {
		check(t, "body", must(encodeData("task", data)), want)
	}
}

func TestAResultListsItsBytesOnlyForAJobWithTheMarker(t *testing.T) {
	check(t, "with it", string(must(encodeResult([]byte("hi"), 1))), `{"$disque.value":"aGk=","$disque.types":{"/$disque.value":"base64"}}`)
	check(t, "without it", string(must(encodeResult([]byte("hi"), 0))), `"aGk="`)
}

func TestOnlyTheFieldsThatAskForBytesGetThem(t *testing.T) {
	type fields struct {
		Bytes  []byte
		Array  [2]byte
		Own    attachment
		Text   string
		Any    any
		Raw    json.RawMessage
		Buffer struct{ Type string }
	}
	got := must(dataValue[fields](`{"value":{"bytes":"test","array":"aGk=","own":{"content":"test"},"text":"test","any":"test",
		"raw":{"b":1.0, "a":"<"},"buffer":{"type":"Buffer","data":[1]}},"$disque.types":{"/value/bytes":"utf8","/value/array":"base64",
		"/value/own/content":"utf8","/value/text":"utf8","/value/any":"utf8"}}`))
	check(t, "fields", fmt.Sprintf("%s", got), `{test hi {test} test test {"b":1.0, "a":"<"} {Buffer}}`)
}

func TestBytesOfAnotherLengthDoNotFitAnArray(t *testing.T) {
	for _, body := range []string{
		`{"value":"aGk=","$disque.types":{"/value":"base64"}}`, `{"value":{"type":"Buffer","data":[104, 105]}}`,
	} {
		check(t, "two bytes", must(dataValue[[2]byte](body)), [2]byte{'h', 'i'})
		_, err := dataValue[[1]byte](body)
		checkContains(t, err, "does not fit")
		_, err = dataValue[[3]byte](body)
		checkContains(t, err, "does not fit")
	}
}

func TestAResultThatWouldChangeIsNotStored(t *testing.T) {
	for want, result := range map[string]any{
		"the field buyer.ID has the same name": trade{buyer{1}, seller{2}},
		"it is not valid UTF-8":                "\xff",
	} {
		stored, err := encodeResult(result, 1)
		checkContains(t, err, want)
		check(t, "it has the marker", strings.HasPrefix(string(stored), noResult+want), true)
	}
	check(t, "unexported field", string(must(encodeResult(account{"a", 1}, 1))), `{"Name":"a"}`)
	check(t, "duration", string(must(encodeResult(time.Second, 1))), "1000000000")
}
