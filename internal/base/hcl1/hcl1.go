// Package hcl1 reads the configuration files of a Nomad agent.
package hcl1

import (
	"cmp"
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strings"
)

// Item is a setting or a block in a configuration of Nomad. Each label of a block is a block of its own, as in JSON.
//
// Nomad's agent reads HCL 1 and JSON. Our library is for HCL 2, and refuses usual forms, such as keys in quotes or nested
// blocks on one line.
type Item struct {
	Key string
	// Values has one value, or those of a list, as they are written.
	Values []string
	IsList bool
	Items  []Item
}

// Find returns the items at a path, in the order of the file.
func (it Item) Find(path ...string) (found []Item) {
	if len(path) == 0 {
		return []Item{it}
	}
	for _, item := range it.Items {
		if strings.EqualFold(item.Key, path[0]) {
			found = append(found, item.Find(path[1:]...)...)
		}
	}
	return found
}

// Unquote returns the text of a key or a value.
func Unquote(token string) (text string) {
	if json.Unmarshal([]byte(token), &text) != nil {
		return token
	}
	return text
}

// hclToken matches what has no meaning here, the start of a here document, or a token.
var hclToken = regexp.MustCompile(`^(?:[\s,\x{feff}]+|(?:#|//).*|(?s:/\*.*?\*/)|<<-?(\w+)|` +
	`("(?:\$\{[^}\n]*\}|\\.|[^"\\\n])*"|[\pL\pN_.+-]+|[][{}=:]))`)

var errSyntax = errors.New("it is neither HCL nor JSON")

// Parse returns the content of a file as one block. It accepts more than Nomad does.
func Parse(text string) (file Item, err error) {
	var p parser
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
		return Item{}, errSyntax
	}
	return file, nil
}

type parser struct {
	tokens []string
	failed bool
}

func (p *parser) at(token string) bool { return len(p.tokens) > 0 && p.tokens[0] == token }

// skip reports whether the token is the next one, and consumes it.
func (p *parser) skip(token string) bool {
	found := p.at(token)
	if found {
		p.tokens = p.tokens[1:]
	}
	return found
}

// word consumes a key or a plain value.
func (p *parser) word() (token string) {
	if len(p.tokens) == 0 || strings.Contains("[]{}=:", p.tokens[0]) {
		p.failed = true
		return ""
	}
	token, p.tokens = p.tokens[0], p.tokens[1:]
	return token
}

// value adds the next value to an item. The blocks in a list count as one block.
func (p *parser) value(into *Item) {
	switch {
	case p.skip("{"):
		for !p.failed && !p.skip("}") {
			into.Items = append(into.Items, p.item())
		}
	case p.skip("["):
		for into.IsList = true; !p.failed && !p.skip("]"); {
			p.value(into)
		}
	default:
		into.Values = append(into.Values, p.word())
	}
}

func (p *parser) item() Item {
	item := Item{Key: Unquote(p.word())}
	if p.skip("=") || p.skip(":") || p.at("{") {
		p.value(&item)
	} else if !p.failed {
		item.Items = []Item{p.item()}
	}
	return item
}
