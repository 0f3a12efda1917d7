package install

import (
	"cmp"
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strings"
)

// hclItem is a setting or a block in a configuration of Nomad. Each label of a block is a block of its own, as in JSON.
//
// Nomad's agent reads HCL 1 and JSON. Our library is for HCL 2, and refuses usual forms, such as keys in quotes or nested
// blocks on one line.
type hclItem struct {
	key string
	// values has one value, or those of a list, as they are written.
	values []string
	isList bool
	items  []hclItem
}

// find returns the items at a path, in the order of the file.
func (it hclItem) find(path ...string) (found []hclItem) {
	if len(path) == 0 {
		return []hclItem{it}
	}
	for _, item := range it.items {
		if strings.EqualFold(item.key, path[0]) {
			found = append(found, item.find(path[1:]...)...)
		}
	}
	return found
}

func unquote(token string) (text string) {
	if json.Unmarshal([]byte(token), &text) != nil {
		return token
	}
	return text
}

// hclToken matches what has no meaning here, the start of a here document, or a token.
var hclToken = regexp.MustCompile(`^(?:[\s,\x{feff}]+|(?:#|//).*|(?s:/\*.*?\*/)|<<-?(\w+)|` +
	`("(?:\$\{[^}\n]*\}|\\.|[^"\\\n])*"|[\pL\pN_.+-]+|[][{}=:]))`)

var errSyntax = errors.New("it is neither HCL nor JSON")

// parseHCL returns the content of a file as one block. It accepts more than Nomad does.
func parseHCL(text string) (file hclItem, err error) {
	var p hclParser
	for text != "" {
		m := hclToken.FindStringSubmatch(text)
		if m == nil {
			return file, errSyntax
		}
		if text = text[len(m[0]):]; m[1] != "" {
			end := regexp.MustCompile(`(?m)^[ \t]*` + m[1] + `\r?$`).FindStringIndex(text)
			if end == nil {
				return file, errSyntax
			}
			text = text[end[1]:]
		}
		if token := cmp.Or(m[1], m[2]); token != "" {
			p.tokens = append(p.tokens, token)
		}
	}
	if len(p.tokens) == 0 || p.tokens[0] != "{" {
		p.tokens = slices.Concat([]string{"{"}, p.tokens, []string{"}"})
	}
	if p.value(&file); p.failed || len(p.tokens) > 0 {
		return hclItem{}, errSyntax
	}
	return file, nil
}

type hclParser struct {
	tokens []string
	failed bool
}

func (p *hclParser) at(token string) bool { return len(p.tokens) > 0 && p.tokens[0] == token }

// skip reports whether the token is the next one, and consumes it.
func (p *hclParser) skip(token string) bool {
	found := p.at(token)
	if found {
		p.tokens = p.tokens[1:]
	}
	return found
}

// word consumes a key or a plain value.
func (p *hclParser) word() (token string) {
	if len(p.tokens) == 0 || strings.Contains("[]{}=:", p.tokens[0]) {
		p.failed = true
		return ""
	}
	token, p.tokens = p.tokens[0], p.tokens[1:]
	return token
}

// value adds the next value to an item. The blocks in a list count as one block.
func (p *hclParser) value(into *hclItem) {
	switch {
	case p.skip("{"):
		for !p.failed && !p.skip("}") {
			into.items = append(into.items, p.item())
		}
	case p.skip("["):
		for into.isList = true; !p.failed && !p.skip("]"); {
			p.value(into)
		}
	default:
		into.values = append(into.values, p.word())
	}
}

func (p *hclParser) item() hclItem {
	item := hclItem{key: unquote(p.word())}
	if p.skip("=") || p.skip(":") || p.at("{") {
		p.value(&item)
	} else if !p.failed {
		item.items = []hclItem{p.item()}
	}
	return item
}
