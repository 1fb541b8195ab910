package disque

// This file has the format of bodies and results that all languages share. docs/reference/task-format.md specifies it.

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

const (
	// taskFormat is the version of the format, with which a task's job is marked.
	taskFormat = 1
	// unsetKey lists the fields of a Python model that have a value although they were never set.
	unsetKey = "$disque.unset"
	// noResult begins what is stored instead of a result that cannot be. The reason follows.
	noResult        = "$disque.no-result "
	onlyIfSucceeded = " only-if-succeeded"
	maxResultBytes  = 64 << 10
)

var reservedShape = regexp.MustCompile(`^\{"\$(after|body|barrier)"`)

func encodeJSON(value any) (string, error) {
	var encoded strings.Builder
	encoder := json.NewEncoder(&encoded)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return strings.TrimSuffix(encoded.String(), "\n"), err
}

// encodeBody wraps data that has a reserved shape, so that it arrives as data.
func encodeBody(data string) string {
	if strings.HasPrefix(data, `{"$`) && reservedShape.MatchString(data) {
		return `{"$after":[],"$body":` + data + "}"
	}
	return data
}

// checkFormat fails for a job that only a later release can read.
func checkFormat(job *Job) error {
	if job.format > taskFormat {
		return fmt.Errorf("the job has the task format %d, and this package reads %d", job.format, taskFormat)
	}
	return nil
}

// dataOf decodes the body of a task's job. A barrier has no data.
func dataOf[Data any](task string, body []byte) (data Data, isBarrier bool, err error) {
	encoded, isBarrier := openBody(body)
	if isBarrier {
		return data, true, nil
	}
	if err := decodeData(encoded, &data); err != nil {
		return data, false, fmt.Errorf("the body does not fit the task %s: %w", task, err)
	}
	return data, false, nil
}

// openBody returns the JSON of a job's data, or reports that the job is a barrier, which runs no function.
func openBody(body []byte) (data []byte, isBarrier bool) {
	if callback, isWrapped := openCallback(body); isWrapped {
		return callback.data, false
	}
	return body, isOldBarrier(body)
}

// decodeData decodes a job's data or result, without its markers.
func decodeData(data []byte, target any) error {
	data = withReadableBytes(data, reflect.TypeOf(target).Elem())
	if bytes.Contains(data, []byte(unsetKey)) {
		var tree any
		if err := decodeJSON(data, &tree); err != nil {
			return err
		}
		dropUnset(tree, false)
		encoded, err := encodeJSON(tree)
		if err != nil {
			return err
		}
		data = []byte(encoded)
	}
	err := decodeJSON(data, target)
	if _, hasField := errors.AsType[*json.UnmarshalTypeError](err); err != nil && !hasField {
		if path := failingField(data, reflect.TypeOf(target).Elem(), err); path != "" {
			return fmt.Errorf("the field %s: %w", path, err)
		}
	}
	return err
}

// decodeJSON keeps the numbers in an `any` exact, as json.Number.
func decodeJSON(data []byte, target any) error {
	return decodeWith(json.NewDecoder(bytes.NewReader(data)), data, target)
}

// decodeStrictly also fails for a field that the target lacks.
func decodeStrictly(data []byte, target any) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	return decodeWith(decoder, data, target)
}

func decodeWith(decoder *json.Decoder, data []byte, target any) error {
	decoder.UseNumber()
	if err := decoder.Decode(target); err == io.EOF {
		return errors.New("it is empty, and no JSON")
	} else if err != nil {
		return err
	}
	if len(bytes.TrimSpace(data[decoder.InputOffset():])) > 0 {
		return errors.New("text follows the JSON value")
	}
	return nil
}

// dropUnset removes the markers of unset fields, and withFields also those fields.
func dropUnset(tree any, withFields bool) {
	switch tree := tree.(type) {
	case []any:
		for _, element := range tree {
			dropUnset(element, withFields)
		}
	case map[string]any:
		isNoField := func(name any) bool { _, isField := tree[text(name)]; return !isField }
		if names := list(tree[unsetKey]); len(names) > 0 && !slices.ContainsFunc(names, isNoField) {
			delete(tree, unsetKey)
			maps.DeleteFunc(tree, func(name string, _ any) bool { return withFields && slices.Contains(names, any(name)) })
		}
		for name, value := range tree {
			if withFields && isRenamedUnset(name) {
				delete(tree, name)
			}
			dropUnset(value, withFields)
		}
	}
}

// encodeResult returns what is stored for a returned value. With an error, that is the marker of a missing result.
// Only the producer of a job with a format removes a list of types.
func encodeResult(result any, format int64) ([]byte, error) {
	if _, isNothing := result.(struct{}); isNothing {
		return []byte("null"), nil
	}
	search := inspection{isResult: true}
	encoded, err := search.encode(result)
	if err == nil && format > 0 {
		encoded = resultWithTypes(encoded, search.base64)
	}
	if err == nil {
		err = checkResultSize(len(encoded))
	}
	if err != nil {
		encoded = noResult + truncate(err.Error(), maxLineBytes)
	}
	return []byte(encoded), err
}

func checkResultSize(size int) error {
	if size > maxResultBytes {
		return fmt.Errorf("it has %d bytes, and the limit is %d", size, maxResultBytes)
	}
	return nil
}
