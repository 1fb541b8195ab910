package disque

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"
)

type (
	buyer  struct{ ID int }
	seller struct{ ID int }
	trade  struct {
		buyer
		seller
	}
	shadowing struct {
		buyer
		ID string
	}
	stamped struct {
		time.Time
		Note string
	}
	// nullableTime embeds a type that writes itself, but restores its own field.
	nullableTime struct {
		time.Time
		IsValid bool
	}
)

func (n *nullableTime) UnmarshalJSON(data []byte) error {
	n.IsValid = true
	return n.Time.UnmarshalJSON(data)
}

func TestDataThatJSONWouldDropIsRefused(t *testing.T) {
	for want, data := range map[string]any{
		"the field buyer.ID has the same name in JSON as another":    trade{buyer{1}, seller{2}},
		"the field seller.ID has the same name in JSON as another":   []trade{{seller: seller{2}}},
		"the field buyer.ID has the same name in JSON as another fi": &shadowing{buyer{1}, "a"},
		"the field Note is dropped by the JSON method":               stamped{time.Now(), "a"},
		"the field Name is not valid UTF-8":                          account{Name: "\xff"},
		"the data of task is not valid UTF-8":                        map[string]int{"\xff": 1},
	} {
		checkContains(t, enqueueData(t, data), want)
	}
}

func TestFieldsThatLoseNothingAreAccepted(t *testing.T) {
	type named struct {
		buyer  `json:"buyer"`
		seller `json:"seller"`
	}
	type list struct {
		*list
		ID int
	}
	for _, data := range []any{
		trade{}, shadowing{ID: "a"}, named{buyer{1}, seller{2}}, list{nil, 1}, stamped{Time: time.Now()},
		nullableTime{time.Now(), true}, "größe \ufffd",
	} {
		check(t, "error", enqueueData(t, data), nil)
	}
}

// randomStruct returns a struct type whose fields, also those that it embeds, often share a name in JSON.
func randomStruct(random *rand.Rand, depth int) reflect.Type {
	leaves := []reflect.Type{reflect.TypeFor[int64](), reflect.TypeFor[string](), reflect.TypeFor[[]byte]()}
	tags := []reflect.StructTag{"", "", "", `json:"A"`, `json:"B,omitempty"`, `json:"c"`, `json:",omitzero"`, `json:"-,"`}
	var fields []reflect.StructField
	for _, letter := range random.Perm(6)[:1+random.IntN(3)] {
		field := reflect.StructField{Name: string(rune('A' + letter)), Type: leaves[random.IntN(len(leaves))]}
		if depth > 0 && random.IntN(2) == 0 {
			field.Type, field.Anonymous = randomStruct(random, depth-1), random.IntN(4) > 0
			if random.IntN(3) == 0 {
				field.Type = reflect.PointerTo(field.Type)
			}
		}
		if !field.Anonymous || random.IntN(3) == 0 {
			field.Tag = tags[random.IntN(len(tags))]
		}
		fields = append(fields, field)
	}
	return reflect.StructOf(fields)
}

// fill gives each field a value that is not zero.
func fill(random *rand.Rand, value reflect.Value) {
	switch value.Kind() {
	case reflect.Pointer:
		value.Set(reflect.New(value.Type().Elem()))
		fill(random, value.Elem())
	case reflect.Struct:
		for _, field := range value.Fields() {
			fill(random, field)
		}
	case reflect.Int64:
		value.SetInt(1 + random.Int64()>>random.IntN(12))
	case reflect.String:
		value.SetString(fmt.Sprint(`"é`, random.Int64()))
	case reflect.Slice:
		value.SetBytes([]byte{byte(random.Uint32()), 255})
	}
}

func TestGeneratedStructsAreRefusedExactlyIfTheyWouldChange(t *testing.T) {
	const count = 1000
	refused := 0
	for seed := range uint64(count) {
		random := rand.New(rand.NewPCG(seed, 0))
		kind := randomStruct(random, 2)
		sent, arrived := reflect.New(kind), reflect.New(kind)
		fill(random, sent.Elem())
		encoded, refusal := encodeData("task", sent.Interface())
		if refusal != nil {
			encoded = must(encodeJSON(sent.Interface()))
			refused++
		}
		check(t, "error", decodeData([]byte(encoded), arrived.Interface()), nil)
		if isSame := reflect.DeepEqual(sent.Interface(), arrived.Interface()); isSame != (refusal == nil) {
			t.Fatalf("seed %d: %v is written as %s, with the error %v", seed, kind, encoded, refusal)
		}
	}
	if refused < count/10 || refused > count*3/4 {
		t.Errorf("%d of %d are refused", refused, count)
	}
}
