package disque

import (
	"regexp"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

// fields is a reply that has names and values in turn. It is nil for a null reply.
type fields map[string]any

func fieldsOf(reply any) fields {
	if reply == nil {
		return nil
	}
	named := fields{}
	for items := list(reply); len(items) >= 2; items = items[2:] {
		named[text(items[0])] = items[1]
	}
	return named
}

func (f fields) has(name string) bool    { return f[name] != nil }
func (f fields) text(name string) string { return text(f[name]) }

func (f fields) number(name string) int64 {
	number, _ := f[name].(int64)
	return number
}

func text(reply any) string {
	text, _ := reply.(string)
	return text
}

func list(reply any) []any {
	items, _ := reply.([]any)
	return items
}

// item returns an element of an array, or nil if the reply has none at that index.
func item(reply any, index int) any {
	if items := list(reply); index >= 0 && index < len(items) {
		return items[index]
	}
	return nil
}

// milliseconds writes a duration as the server reads it.
func milliseconds(duration time.Duration) string {
	digits := strconv.AppendInt(make([]byte, 0, 24), duration.Milliseconds(), 10)
	return string(append(digits, "ms"...))
}

var (
	durationPart  = regexp.MustCompile(`([\d.]+)(ms|[smhdw]|$)`)
	durationUnits = map[string]time.Duration{
		"ms": time.Millisecond, "": time.Second, "s": time.Second, "m": time.Minute, "h": time.Hour, "d": day, "w": 7 * day,
	}
)

// parseDuration reads a duration as the server writes it, such as "1d12h".
func parseDuration(text string) (total time.Duration) {
	for _, part := range durationPart.FindAllStringSubmatch(text, -1) {
		count, _ := strconv.ParseFloat(part[1], 64)
		total += time.Duration(count * float64(durationUnits[part[2]]))
	}
	return total
}

// truncate shortens a text to so many bytes, and splits no character.
func truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "")
}
