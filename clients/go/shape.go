package disque

// This file works out, once for each type, which parts of it encoding/json writes and which it drops.

import (
	"cmp"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
)

var (
	marshalerTypes = []reflect.Type{
		reflect.TypeFor[json.Marshaler](), reflect.TypeFor[jsonv2.MarshalerTo](),
		reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[encoding.TextAppender](),
	}
	// shapes maps a reflect.Type to its *shape.
	shapes sync.Map
)

// A shape describes how encoding/json treats a type.
type shape struct {
	marshalsByValue, marshalsByPointer bool
	// These have the fields of a struct and of those that it embeds. A hidden one has the same name in JSON as another.
	written, hidden, unexported []jsonField
	// embeddedMarshaler is the index of an embedded field whose method may write the whole struct, or else -1.
	embeddedMarshaler int
}

// A jsonField is a field of a struct, or of one that it embeds.
type jsonField struct {
	name, path string
	index      []int
	isTagged   bool
}

func shapeOf(kind reflect.Type) *shape {
	if known, isKnown := shapes.Load(kind); isKnown {
		return known.(*shape)
	}
	made := &shape{
		marshalsByValue:   slices.ContainsFunc(marshalerTypes, kind.Implements),
		marshalsByPointer: slices.ContainsFunc(marshalerTypes, reflect.PointerTo(kind).Implements),
		embeddedMarshaler: -1,
	}
	if kind.Kind() == reflect.Struct {
		made.addFields(kind)
	}
	shapes.Store(kind, made)
	return made
}

func (s *shape) addFields(kind reflect.Type) {
	for field := range kind.Fields() {
		if field.Anonymous && slices.ContainsFunc(marshalerTypes, reflect.PointerTo(indirect(field.Type)).Implements) {
			s.embeddedMarshaler = field.Index[0]
		}
	}
	s.list(kind, jsonField{}, nil)
	s.hide()
}

// list adds the fields of a struct, with those of each embedded struct in its place.
func (s *shape) list(kind reflect.Type, parent jsonField, enclosing []reflect.Type) {
	for field := range kind.Fields() {
		tag := strings.Split(field.Tag.Get("json"), ",")
		own := jsonField{
			name: cmp.Or(tag[0], field.Name), path: parent.path + "." + field.Name,
			index: slices.Concat(parent.index, field.Index), isTagged: tag[0] != "",
		}
		inner := indirect(field.Type)
		isStruct := inner.Kind() == reflect.Struct
		switch {
		case field.Tag.Get("json") == "-":
		case !field.IsExported() && !(field.Anonymous && isStruct):
			if !isBookkeeping(kind, field) {
				s.unexported = append(s.unexported, own)
			}
		case own.isTagged || !isStruct || !field.Anonymous && !slices.Contains(tag[1:], "embed"):
			s.written = append(s.written, own)
		case !slices.Contains(enclosing, kind):
			// A struct that embeds itself is listed twice, so that its inner fields count as hidden.
			s.list(inner, own, append(enclosing, kind))
		}
	}
}

// hide follows the rule of encoding/json: the least nested field wins, then a tagged one, and in a tie none.
func (s *shape) hide() {
	ranks := map[string][]int{}
	for _, field := range s.written {
		ranks[field.name] = append(ranks[field.name], field.rank())
	}
	s.written = slices.DeleteFunc(s.written, func(field jsonField) bool {
		rivals := slices.Sorted(slices.Values(ranks[field.name]))
		isAmbiguous := len(rivals) > 1 && rivals[0] == rivals[1]
		isHidden := isAmbiguous || field.rank() > rivals[0]
		if isHidden {
			s.hidden = append(s.hidden, field)
		}
		return isHidden
	})
}

func (f jsonField) rank() int {
	if f.isTagged {
		return 2 * len(f.index)
	}
	return 2*len(f.index) + 1
}

// of returns the field of a struct. It is invalid if an embedded pointer is nil.
func (f jsonField) of(owner reflect.Value) reflect.Value {
	content, _ := owner.FieldByIndexErr(f.index)
	return content
}

func (f jsonField) isSetIn(owner reflect.Value) bool {
	content := f.of(owner)
	return content.IsValid() && !content.IsZero()
}

// marshals follows encoding/json, which uses the method of a pointer only for an addressable value.
func (s *shape) marshals(value reflect.Value) bool {
	return s.marshalsByValue || s.marshalsByPointer && value.CanAddr()
}

func indirect(kind reflect.Type) reflect.Type {
	if kind.Kind() == reflect.Pointer {
		return kind.Elem()
	}
	return kind
}

// isBookkeeping reports whether an unexported field has no data: a lock, or the state of a generated protobuf message.
func isBookkeeping(owner reflect.Type, field reflect.StructField) bool {
	_, isMessage := reflect.PointerTo(owner).MethodByName("ProtoReflect")
	return isMessage || field.Type.PkgPath() == "sync"
}
