package disque

// This file refuses the data of a task that would not arrive as it was sent.

import (
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"time"
)

// maxDataDepth ends the search in a cycle of embedded pointers, which encoding/json does not follow.
const maxDataDepth = 1000

var (
	durationType   = reflect.TypeFor[time.Duration]()
	marshalerTypes = []reflect.Type{reflect.TypeFor[json.Marshaler](), reflect.TypeFor[encoding.TextMarshaler]()}
)

// encodeData returns the JSON of a task's data.
func encodeData(task string, data any) (string, error) {
	encoded, err := encodeJSON(data)
	if err != nil {
		return "", fmt.Errorf("disque: the data of %s: %w", task, err)
	}
	if path, problem := findChange(reflect.ValueOf(data), maxDataDepth); problem != "" {
		if path == "" {
			return "", fmt.Errorf("disque: the data of %s %s", task, problem)
		}
		return "", fmt.Errorf("disque: the data of %s: the field %s %s", task, strings.TrimPrefix(path, "."), problem)
	}
	return encoded, nil
}

// findChange returns the path of the first part of a value that JSON would change, and what is wrong with it.
func findChange(value reflect.Value, depth int) (path, problem string) {
	if !value.IsValid() || depth == 0 || marshalsItself(value) {
		return "", ""
	}
	switch value.Kind() {
	case reflect.Int64:
		if value.Type() == durationType {
			return "", "is a time.Duration, which other languages would read as seconds: send its Seconds(), or give it a type of its own"
		}
	case reflect.Pointer, reflect.Interface:
		return findChange(value.Elem(), depth-1)
	case reflect.Slice, reflect.Array, reflect.Map:
		if value.Type().Elem().Kind() == reflect.Uint8 {
			break
		}
		for _, element := range value.Seq2() {
			if path, problem := findChange(element, depth-1); problem != "" {
				return path, problem
			}
		}
	case reflect.Struct:
		return findChangedField(value, depth)
	}
	return "", ""
}

func findChangedField(value reflect.Value, depth int) (path, problem string) {
	for index := range value.NumField() {
		field, content := value.Type().Field(index), value.Field(index)
		switch {
		case field.Tag.Get("json") == "-":
		case field.IsExported() || field.Anonymous && isStruct(field.Type):
			if path, problem := findChange(content, depth-1); problem != "" {
				return "." + field.Name + path, problem
			}
		case !content.IsZero() && !isBookkeeping(value.Type(), field):
			return "." + field.Name, "is unexported, and would arrive empty: export it, or tag it `json:\"-\"`"
		}
	}
	return "", ""
}

// marshalsItself follows encoding/json, which uses the method of a pointer only for an addressable value.
func marshalsItself(value reflect.Value) bool {
	kind := value.Type()
	if value.CanAddr() && kind.Kind() != reflect.Pointer && kind.Kind() != reflect.Interface {
		kind = reflect.PointerTo(kind)
	}
	return kind.Implements(marshalerTypes[0]) || kind.Implements(marshalerTypes[1])
}

func isStruct(kind reflect.Type) bool {
	return kind.Kind() == reflect.Struct || kind.Kind() == reflect.Pointer && kind.Elem().Kind() == reflect.Struct
}

// isBookkeeping reports whether an unexported field has no data: a lock, or the state of a generated protobuf message.
func isBookkeeping(owner reflect.Type, field reflect.StructField) bool {
	_, isMessage := reflect.PointerTo(owner).MethodByName("ProtoReflect")
	return isMessage || field.Type.PkgPath() == "sync"
}
