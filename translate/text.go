package translate

import (
	"strings"
	"unicode/utf8"
)

// A segment is a part of an environment value or of a command-line argument. At most one of its fields is set. The zero
// value represents the empty string.
type segment struct {
	lit string
	// item is an [Item.Key]. It refers to a value that is never written into the job, such as a Secret value.
	item string
	// attribute is the name of an attribute of the Nomad client.
	attribute string
	// env is the name of an environment variable of the container. Nomad inserts the variable's value when the task
	// starts.
	env string
}

// text is a string value that consists of segments. A segment can refer to a value that is not known yet. This lets
// $(NAME) expand to a Secret value or an address.
type text []segment

// hostIPAttribute is the attribute with the address of the Nomad client.
const hostIPAttribute = "attr.unique.network.ip-address"

func literal(s string) text { return text{{lit: s}} }

// static returns the value of t. It returns false if a segment refers to a value that is not known yet.
func (t text) static() (string, bool) {
	var b strings.Builder
	for _, s := range t {
		if s.item != "" || s.attribute != "" || s.env != "" {
			return "", false
		}
		b.WriteString(s.lit)
	}
	return b.String(), true
}

// value converts a text that has only literals and items.
func (t text) value() Value {
	v := make(Value, 0, len(t))
	for _, s := range t {
		v = append(v, Part{Text: s.lit, Item: s.item})
	}
	return v
}

// escapeHCL escapes user text in a driver's configuration, where Nomad evaluates HCL templates.
func escapeHCL(s string) string {
	if !strings.Contains(s, "${") && !strings.Contains(s, "%{") {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		c := s[i]
		if (c == '$' || c == '%') && i+1 < len(s) && s[i+1] == '{' {
			b.WriteByte(c)
		}
		b.WriteByte(c)
	}
	return b.String()
}

func escapeAll(in []string) []string {
	out := make([]string, len(in))
	for i, s := range in {
		out[i] = escapeHCL(s)
	}
	return out
}

// expand replaces $(NAME) in s. $$ becomes $, and unknown names stay as they are, as in
// k8s.io/kubernetes/third_party/forked/golang/expansion.
func (x *expander) expand(s string, lookup func(name string) (text, bool)) text {
	var out text
	var lit strings.Builder
	flush := func() {
		if lit.Len() > 0 && x.count(lit.Len(), 1) {
			out = append(out, segment{lit: lit.String()})
			lit.Reset()
		}
	}
	lastEnd := strings.LastIndexByte(s, ')')
	for i := 0; i < len(s) && x.err == nil; {
		if s[i] != '$' || i+1 == len(s) {
			lit.WriteByte(s[i])
			i++
			continue
		}
		rest := s[i+1:]
		switch rest[0] {
		case '$':
			lit.WriteByte('$')
			i += 2
		case '(':
			if lastEnd < i {
				lit.WriteString("$(")
				i += 2
				continue
			}
			end := strings.IndexByte(rest, ')')
			name := rest[1:end]
			if v, ok := lookup(name); ok {
				if flush(); x.countText(v) {
					out = append(out, v...)
				}
			} else {
				lit.WriteString("$(" + name + ")")
			}
			i += 1 + end + 1
		default:
			_, size := utf8.DecodeRuneInString(rest)
			lit.WriteString(s[i : i+1+size])
			i += 1 + size
		}
	}
	flush()
	if out == nil || x.err != nil {
		out = literal("")
	}
	return out
}
