package translate

import (
	"slices"
	"strconv"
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

func (t text) projected() bool {
	return slices.ContainsFunc(t, func(s segment) bool { return s.item != "" })
}

// plainEnv formats t as a value for the task's env block. A client attribute becomes a reference that Nomad fills in,
// such as ${attr.cpu.arch}.
//
// ok is false if t contains something that an env block cannot express:
//   - a reference to a Secret or ConfigMap value (an [Item])
//   - a reference to an environment variable
//   - a literal "${", which cannot be escaped there
func (t text) plainEnv() (value string, ok bool) {
	var b strings.Builder
	for _, s := range t {
		switch {
		case s.item != "" || s.env != "":
			return "", false
		case s.attribute != "":
			b.WriteString("${" + s.attribute + "}")
		case strings.Contains(s.lit, "${"):
			return "", false
		default:
			b.WriteString(s.lit)
		}
	}
	// Check the joined text, too. For example, the literals "$" and "{x}" together form "${x}", which Nomad would
	// interpolate.
	v := b.String()
	references := 0
	for _, s := range t {
		if s.attribute != "" {
			references++
		}
	}
	if strings.Count(v, "${") != references || strings.Contains(v, "$${") {
		return "", false
	}
	return v, true
}

// config formats t for a driver's config block, where Nomad evaluates HCL templates.
func (t text) config() string {
	var b strings.Builder
	lit := ""
	for _, s := range t {
		if s.attribute == "" && s.env == "" {
			lit += s.lit
			continue
		}
		b.WriteString(escapeHCL(lit))
		// The code below appends "${...}". A $ or % directly before it would turn off the interpolation. So write that
		// sign as an HCL expression, such as ${"$"}.
		if strings.HasSuffix(lit, "$") || strings.HasSuffix(lit, "%") {
			v := b.String()
			b.Reset()
			b.WriteString(v[:len(v)-1] + `${"` + v[len(v)-1:] + `"}`)
		}
		lit = ""
		if s.env != "" {
			b.WriteString(`${env[` + hclString(s.env) + `]}`)
		} else {
			b.WriteString("${" + s.attribute + "}")
		}
	}
	b.WriteString(escapeHCL(lit))
	return b.String()
}

// template returns t as a Go template expression. If t refers to the job's Nomad Variable, the expression must be used
// inside a "with nomadVar" block.
func (t text) template() string {
	parts := make([]string, 0, len(t))
	for _, s := range t {
		switch {
		case s.item != "":
			parts = append(parts, itemExpr(s.item))
		case s.attribute != "":
			parts = append(parts, `(env "`+s.attribute+`")`)
		default:
			parts = append(parts, strconv.Quote(s.lit))
		}
	}
	switch len(parts) {
	case 0:
		return `""`
	case 1:
		return parts[0]
	}
	return `printf "` + strings.Repeat("%s", len(parts)) + `" ` + strings.Join(parts, " ")
}

// itemExpr returns a template expression that reads and decodes one value of the job's Nomad Variable.
//
// The expression uses `index`, so that a missing key gives an empty string instead of an error. After a template error,
// Nomad stops updating all templates of the task.
func itemExpr(key string) string {
	return `((index . "` + key + `").Value | base64Decode)`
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

// hclString returns s as an HCL string literal.
func hclString(s string) string {
	r := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "${", "$${", "%{", "%%{")
	return `"` + r.Replace(s) + `"`
}

// expand replaces $(NAME) in s. $$ becomes $, and unknown names stay as they are, as in
// k8s.io/kubernetes/third_party/forked/golang/expansion.
func expand(s string, lookup func(name string) (text, bool)) text {
	var out text
	var lit strings.Builder
	flush := func() {
		if lit.Len() > 0 {
			out = append(out, segment{lit: lit.String()})
			lit.Reset()
		}
	}
	for i := 0; i < len(s); {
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
			end := strings.IndexByte(rest, ')')
			if end < 0 {
				lit.WriteString("$(")
				i += 2
				continue
			}
			name := rest[1:end]
			if v, ok := lookup(name); ok {
				flush()
				out = append(out, v...)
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
	if out == nil {
		out = literal("")
	}
	return out
}
