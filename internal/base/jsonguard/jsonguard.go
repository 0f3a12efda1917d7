// Package jsonguard finds JSON that would take too much memory or time to decode into a Kubernetes type.
package jsonguard

import (
	"encoding/json"
	"errors"
	"reflect"
	"regexp"

	"k8s.io/apimachinery/pkg/api/resource"
)

// Measure returns the number of fields and list items of a valid document, and its deepest nesting.
func Measure(doc []byte) (values, deepest int) {
	depth, quoted := 0, false
	for i := 0; i < len(doc); i++ {
		switch c := doc[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == ',':
			values++
		case c == '{', c == '[':
			depth++
			values, deepest = values+1, max(deepest, depth)
		case c == '}', c == ']':
			depth--
		}
	}
	return values, deepest
}

// HugeNumber matches more than 64 digits, or more than 3 in an exponent.
var HugeNumber = regexp.MustCompile(`\d{65,}|[eE][-+]?\d{4,}`)

// HasHugeQuantity reports whether a document may have a quantity whose parsing would take minutes, such as
// 1e-999999999. Only the type that object points to tells it from a checksum. So it decodes a copy in which each such
// text is not a valid quantity.
func HasHugeQuantity(doc []byte, object any) bool {
	if !HugeNumber.Match(doc) {
		return false
	}
	marked := HugeNumber.ReplaceAllLiteral(doc, []byte("eeee"))
	err := json.Unmarshal(marked, reflect.New(reflect.TypeOf(object).Elem()).Interface())
	_, unquoted := errors.AsType[*json.SyntaxError](err)
	return unquoted || errors.Is(err, resource.ErrSuffix) || errors.Is(err, resource.ErrFormatWrong)
}
