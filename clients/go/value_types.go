package disque

// This file writes the list that says which strings of a task's JSON are bytes. docs/reference/task-format.md specifies it.

import (
	"encoding/json/jsontext"
	"strings"
)

const (
	typesKey = "$disque.types"
	// valueKey holds a result that is no object, so that the list can stand beside it.
	valueKey = "$disque.value"
)

// A jsonPart is a field of a JSON object, or an element of an array.
type jsonPart struct {
	// name is quoted, and empty in an array.
	name, value jsontext.Value
	pointer     jsontext.Pointer
}

// partsOf splits a valid object or array, and keeps the order and the text of its parts.
func partsOf(data jsontext.Value) (parts []jsonPart) {
	decoder := newLenientDecoder(string(data))
	_, _ = decoder.ReadToken()
	for {
		var next jsonPart
		if data.Kind() == '{' {
			name, _ := decoder.ReadValue()
			next.name = name.Clone()
		}
		value, err := decoder.ReadValue()
		if err != nil {
			return parts
		}
		next.value, next.pointer = value.Clone(), decoder.StackPointer()
		parts = append(parts, next)
	}
}

// joinParts returns the object or the array with these parts.
func joinParts(kind jsontext.Kind, parts []jsonPart) jsontext.Value {
	joined := jsontext.Value{byte(kind)}
	for index, each := range parts {
		if index > 0 {
			joined = append(joined, ',')
		}
		if kind == '{' {
			joined = append(append(joined, each.name...), ':')
		}
		joined = append(joined, each.value...)
	}
	if kind == '{' {
		return append(joined, '}')
	}
	return append(joined, ']')
}

// newLenientDecoder accepts what encoding/json does.
func newLenientDecoder(data string) *jsontext.Decoder {
	return jsontext.NewDecoder(strings.NewReader(data), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

// withTypes gives each outermost object the list of its strings that are among these texts in base64.
func withTypes(encoded string, texts map[string]bool) string {
	if len(texts) == 0 {
		return encoded
	}
	switch encoded[0] {
	case '[':
		parts := partsOf(jsontext.Value(encoded))
		for index, each := range parts {
			parts[index].value = jsontext.Value(withTypes(string(each.value), texts))
		}
		return string(joinParts('[', parts))
	case '{':
		if types := typesOf(encoded, texts); len(types) > 0 {
			list, _ := encodeJSON(types)
			return encoded[:len(encoded)-1] + `,"` + typesKey + `":` + list + "}"
		}
	}
	return encoded
}

// resultWithTypes also lists the bytes that are in no object.
func resultWithTypes(encoded string, texts map[string]bool) string {
	if len(texts) > 0 && encoded[0] != '{' && len(typesOf(encoded, texts)) > 0 {
		encoded = `{"` + valueKey + `":` + encoded + "}"
	}
	return withTypes(encoded, texts)
}

// typesOf finds the strings by their text, since a method such as MarshalJSON may have put them anywhere.
func typesOf(encoded string, texts map[string]bool) map[jsontext.Pointer]string {
	types := map[jsontext.Pointer]string{}
	decoder := newLenientDecoder(encoded)
	for {
		token, err := decoder.ReadToken()
		if err != nil {
			return types
		}
		container, length := decoder.StackIndex(decoder.StackDepth())
		if isName := container == '{' && length%2 == 1; token.Kind() == '"' && !isName && texts[token.String()] {
			types[decoder.StackPointer()] = "base64"
		}
	}
}
