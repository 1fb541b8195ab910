package disque

// This file refuses the data or the result of a task that would not arrive as it was sent.

import (
	"encoding/base64"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"
	"unicode/utf8"
)

// maxDataDepth ends the search in a cycle that encoding/json does not follow, as behind `omitzero`.
const maxDataDepth = 1000

var durationType = reflect.TypeFor[time.Duration]()

// A change is a part of a value that JSON would not keep.
type change struct{ path, problem string }

func (c *change) Error() string {
	if c.path == "" {
		return "it " + c.problem
	}
	return "the field " + c.path[1:] + " " + c.problem
}

// An inspection searches a value for changes, and collects its bytes on the way.
type inspection struct {
	// isResult lets unexported fields and durations pass, as the results of every release have.
	isResult bool
	// base64 has the text of each []byte.
	base64 map[string]bool
}

// encodeData returns the JSON of a task's data.
func encodeData(task string, data any) (string, error) {
	var search inspection
	encoded, err := search.encode(data)
	if found, isChange := errors.AsType[*change](err); isChange && found.path == "" {
		return "", fmt.Errorf("disque: the data of %s %s", task, found.problem)
	} else if err != nil {
		return "", fmt.Errorf("disque: the data of %s: %w", task, err)
	}
	return withTypes(encoded, search.base64), nil
}

func (i *inspection) encode(value any) (string, error) {
	encoded, err := encodeJSON(value)
	if err != nil {
		return "", err
	}
	if found := i.findChange(reflect.ValueOf(value), maxDataDepth); found != nil {
		return "", found
	}
	return encoded, nil
}

// noteBytes reports whether the value is a slice or an array of bytes.
func (i *inspection) noteBytes(value reflect.Value) bool {
	kind := value.Kind()
	if kind != reflect.Slice && kind != reflect.Array || value.Type().Elem().Kind() != reflect.Uint8 {
		return false
	}
	if kind == reflect.Slice && !value.IsNil() && !shapeOf(value.Type()).marshals(value) {
		if i.base64 == nil {
			i.base64 = map[string]bool{}
		}
		i.base64[base64.StdEncoding.EncodeToString(value.Bytes())] = true
	}
	return true
}

// findChange returns the first change in a value, or nil.
func (i *inspection) findChange(value reflect.Value, depth int) *change {
	if !value.IsValid() || depth == 0 {
		return nil
	}
	if kind := value.Kind(); kind == reflect.Pointer || kind == reflect.Interface {
		return i.findChange(value.Elem(), depth-1)
	}
	shape := shapeOf(value.Type())
	switch {
	case shape.marshals(value):
		// Such a method often writes the struct's own fields. It may avoid a cycle below them, so the search ends there.
		for _, field := range shape.written {
			i.noteBytes(field.of(value))
		}
		return findBesideMarshaler(value, shape)
	case value.Type() == durationType && !i.isResult:
		return &change{"", "is a time.Duration, which other languages would read as seconds: send its Seconds(), or give it a type of its own"}
	}
	switch value.Kind() {
	case reflect.String:
		if !utf8.ValidString(value.String()) {
			return &change{"", "is not valid UTF-8, and would arrive changed: send it as []byte, or use strings.ToValidUTF8"}
		}
	case reflect.Slice, reflect.Array:
		if i.noteBytes(value) {
			break
		}
		for index := range value.Len() {
			if found := i.findChange(value.Index(index), depth-1); found != nil {
				return found
			}
		}
	case reflect.Map:
		return i.findInMap(value, depth-1)
	case reflect.Struct:
		return i.findInStruct(value, shape, depth-1)
	}
	return nil
}

func (i *inspection) findInMap(value reflect.Value, depth int) *change {
	for entry := value.MapRange(); entry.Next(); {
		key, element := entry.Key(), entry.Value()
		if key.Kind() == reflect.String {
			if found := i.findChange(key, depth); found != nil {
				return found
			}
		}
		if found := i.findChange(element, depth); found != nil {
			return found
		}
	}
	return nil
}

func (i *inspection) findInStruct(value reflect.Value, shape *shape, depth int) *change {
	for _, field := range shape.hidden {
		if field.isSetIn(value) {
			return &change{field.path, "has the same name in JSON as another field, and would arrive empty: give it or its embedded struct a json tag with another name"}
		}
	}
	for _, field := range shape.unexported {
		if !i.isResult && field.isSetIn(value) {
			return &change{field.path, "is unexported, and would arrive empty: export it, or tag it `json:\"-\"`"}
		}
	}
	for _, field := range shape.written {
		if found := i.findChange(field.of(value), depth); found != nil {
			return &change{field.path + found.path, found.problem}
		}
	}
	return nil
}

// findBesideMarshaler finds a field that is dropped because its struct has the method of an embedded one, such as
// time.Time. Reflection does not show whose method it is, so this compares their JSON, and reads it back.
func findBesideMarshaler(value reflect.Value, shape *shape) *change {
	isBeside := func(field jsonField) bool { return field.index[0] != shape.embeddedMarshaler && field.isSetIn(value) }
	if shape.embeddedMarshaler < 0 || !slices.ContainsFunc(shape.written, isBeside) {
		return nil
	}
	encoded, arrived := jsonOf(value), reflect.New(value.Type())
	embedded := value.Field(shape.embeddedMarshaler)
	if encoded == "" || embedded.CanInterface() && jsonOf(embedded) != encoded {
		return nil
	}
	if embedded.Kind() == reflect.Pointer {
		if !embedded.CanInterface() {
			return nil // Its method would be called on nil.
		}
		arrived.Elem().Field(shape.embeddedMarshaler).Set(reflect.New(embedded.Type().Elem()))
	}
	if decodeJSON([]byte(encoded), arrived.Interface()) != nil {
		return nil
	}
	for _, field := range shape.written {
		if isBeside(field) && !field.isSetIn(arrived.Elem()) {
			name := value.Type().Field(shape.embeddedMarshaler).Name
			return &change{field.path, "is dropped by the JSON method of the embedded " + name + ": make that a named field"}
		}
	}
	return nil
}

// jsonOf returns the JSON of a value, or "" if reflection or encoding/json cannot write it.
func jsonOf(value reflect.Value) string {
	if !value.CanInterface() {
		return ""
	}
	if value.CanAddr() {
		value = value.Addr()
	}
	encoded, _ := encodeJSON(value.Interface())
	return encoded
}
