package disque

// This file reads bytes in the form of each language. encoding/json knows only base64, and arrays of numbers.

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

const (
	// maxBytesDepth bounds the search for bytes, which reads the data once for each level.
	maxBytesDepth = 128
	// oneByte is the JSON of a []byte.
	oneByte = `"AQ=="`
)

// A jsonPlace is the position of a value in a job's data or result.
type jsonPlace struct {
	// before and after enclose a value, so that it is the only one in the data.
	before, after string
	depth         int
	// types is the list of the outermost object, and pointer begins there. It is nil outside of any object.
	types   map[jsontext.Pointer]any
	pointer jsontext.Pointer
}

// A bytesReader rewrites the bytes in JSON where its target asks for bytes.
type bytesReader struct {
	target reflect.Type
	// fitting remembers whether the target can be decoded from a text.
	fitting map[string]bool
}

// withReadableBytes returns the JSON without its lists of types, and with bytes in a form that the target reads.
func withReadableBytes(data []byte, target reflect.Type) []byte {
	if !bytes.Contains(data, []byte(typesKey)) && !bytes.Contains(data, []byte(`"Buffer"`)) || !json.Valid(data) {
		return data
	}
	reader := bytesReader{target, map[string]bool{}}
	return reader.rewrite(bytes.TrimSpace(data), jsonPlace{})
}

func (r *bytesReader) rewrite(value jsontext.Value, at jsonPlace) jsontext.Value {
	kind := value.Kind()
	if kind == '"' {
		return r.rewriteText(value, at)
	}
	if kind != '{' && kind != '[' || at.depth == maxBytesDepth {
		return value
	}
	parts, hasChanged := partsOf(value), false
	if kind == '{' && at.types == nil {
		parts, at.types, hasChanged = takeTypes(parts)
		at.pointer = ""
		if hasChanged && len(parts) == 1 && parts[0].pointer == "/"+valueKey {
			at.pointer = parts[0].pointer
			return r.rewrite(parts[0].value, at)
		}
	}
	if numbers := numbersOfBuffer(parts); numbers != nil && r.wantsBytes(at) && r.keepsAll(at, numbers) {
		return numbers
	}
	for index, each := range parts {
		parts[index].value = r.rewrite(each.value, at.of(each))
		hasChanged = hasChanged || !bytes.Equal(parts[index].value, each.value)
	}
	if !hasChanged {
		return value
	}
	return joinParts(kind, parts)
}

// rewriteText returns an array of numbers, which an array such as [16]byte takes too.
func (r *bytesReader) rewriteText(value jsontext.Value, at jsonPlace) jsontext.Value {
	encoding := at.types[at.pointer]
	if encoding != "utf8" && (encoding != "base64" || r.fits(at, oneByte)) || !r.wantsBytes(at) {
		return value
	}
	content, err := jsontext.AppendUnquote(nil, value)
	if err == nil && encoding == "base64" {
		content, err = base64.StdEncoding.AppendDecode(nil, content)
	}
	if err != nil {
		return value
	}
	numbers := jsontext.Value("[")
	for _, each := range content {
		numbers = append(strconv.AppendUint(numbers, uint64(each), 10), ',')
	}
	if numbers = append(bytes.TrimSuffix(numbers, []byte(",")), ']'); !r.keepsAll(at, numbers) {
		return value
	}
	return numbers
}

// keepsAll is false for an array of another length, which encoding/json would cut or pad. Only a slice takes base64.
func (r *bytesReader) keepsAll(at jsonPlace, numbers jsontext.Value) bool {
	if r.fits(at, oneByte) {
		return true
	}
	arrived, compact := reflect.New(r.target), numbers.Clone()
	err := errors.Join(compact.Compact(), decodeJSON([]byte(at.before+string(numbers)+at.after), arrived.Interface()))
	return err == nil && strings.Contains(jsonOf(arrived), string(compact))
}

// wantsBytes asks encoding/json, which knows the tags, the embedded structs and the methods of the target.
func (r *bytesReader) wantsBytes(at jsonPlace) bool { return r.fits(at, "[1]") && !r.fits(at, "false") }

func (r *bytesReader) fits(at jsonPlace, value string) bool {
	text := at.before + value + at.after
	if _, isKnown := r.fitting[text]; !isKnown {
		r.fitting[text] = decodeJSON([]byte(text), reflect.New(r.target).Interface()) == nil
	}
	return r.fitting[text]
}

// of returns the place of one of the parts of this place's value.
func (p jsonPlace) of(inner jsonPart) jsonPlace {
	before, after := "[", "]"
	if len(inner.name) > 0 {
		before, after = "{"+string(inner.name)+":", "}"
	}
	return jsonPlace{p.before + before, after + p.after, p.depth + 1, p.types, p.pointer + inner.pointer}
}

// takeTypes separates the list of types from the other fields of an object.
func takeTypes(fields []jsonPart) (others []jsonPart, types map[jsontext.Pointer]any, hasList bool) {
	types = map[jsontext.Pointer]any{}
	others = slices.DeleteFunc(fields, func(field jsonPart) bool {
		isList := field.pointer == "/"+typesKey && field.value.Kind() == '{' && json.Unmarshal(field.value, &types) == nil
		hasList = hasList || isList
		return isList
	})
	return others, types, hasList
}

// numbersOfBuffer returns the array in the JSON of a Buffer of Node.js, or else nil.
func numbersOfBuffer(fields []jsonPart) jsontext.Value {
	if len(fields) != 2 {
		return nil
	}
	for index, kind := range fields {
		data := fields[1-index]
		if kind.pointer == "/type" && string(kind.value) == `"Buffer"` && data.pointer == "/data" && data.value.Kind() == '[' {
			return data.value
		}
	}
	return nil
}
