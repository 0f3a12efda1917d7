package cnipolicy

import (
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// calicoSpec has the selectors of a Calico policy. An empty one selects everything. serviceAccountSelector is missing,
// because we may not read service accounts. So it counts as a match.
type calicoSpec struct{ Selector, NamespaceSelector string }

func calicoSelects(p *policy, pod *corev1.Pod, ns *corev1.Namespace) bool {
	namespace, set := map[string]string{}, map[string]string{}
	addWithPrefix(namespace, "", ns.Labels)
	namespace["projectcalico.org/name"] = pod.Namespace
	addWithPrefix(set, "", pod.Labels)
	addWithPrefix(set, "pcns.", namespace)
	addWithPrefix(set, "projectcalico.org/", map[string]string{
		"namespace": pod.Namespace, "serviceaccount": pod.Spec.ServiceAccountName, "orchestrator": "k8s",
	})
	return mayMatch(p.Spec.Selector, set) && mayMatch(p.Spec.NamespaceSelector, namespace)
}

const (
	wordPattern = `[\w./-]+`
	// maxTokens limits the depth of the recursion.
	maxTokens = 10000
)

var (
	token = regexp.MustCompile(`"[^"]*"|'[^']*'|` + wordPattern + `|&&|\|\||[=!]=|\S`)
	word  = regexp.MustCompile(`^` + wordPattern + `$`)
)

// mayMatch evaluates a selector in Calico's syntax. It returns true if the selector has an unknown part.
func mayMatch(selector string, set map[string]string) bool {
	e := evaluator{tokens: token.FindAllString(selector, -1), set: set}
	return len(e.tokens) > maxTokens || e.or() || e.unknown || len(e.tokens) > 0
}

// evaluator evaluates a selector while it parses it. Each method consumes one part of the grammar.
type evaluator struct {
	tokens  []string
	set     map[string]string
	unknown bool
}

// accept consumes the given tokens, if they are next.
func (e *evaluator) accept(tokens ...string) bool {
	if len(e.tokens) < len(tokens) || !slices.Equal(e.tokens[:len(tokens)], tokens) {
		return false
	}
	e.tokens = e.tokens[len(tokens):]
	return true
}

func (e *evaluator) require(ok bool) { e.unknown = e.unknown || !ok }

func (e *evaluator) next() (token string) {
	if len(e.tokens) > 0 {
		token, e.tokens = e.tokens[0], e.tokens[1:]
	}
	return token
}

func (e *evaluator) or() bool {
	result := e.and()
	for e.accept("||") {
		result = e.and() || result
	}
	return result
}

func (e *evaluator) and() bool {
	result := e.term()
	for e.accept("&&") {
		result = e.term() && result
	}
	return result
}

func (e *evaluator) term() (result bool) {
	switch {
	case e.accept("!"):
		return !e.term()
	case e.accept("all", "(", ")"):
		return true
	case e.accept("has", "("):
		_, result = e.label()
	case e.accept("("):
		result = e.or()
	default:
		return e.comparison()
	}
	e.require(e.accept(")"))
	return result
}

func (e *evaluator) comparison() bool {
	switch value, has := e.label(); {
	case e.accept("=="):
		return e.text() == value && has
	case e.accept("!="):
		return e.text() != value || !has
	case e.accept("in"):
		return slices.Contains(e.texts(), value) && has
	case e.accept("not", "in"):
		return !slices.Contains(e.texts(), value) || !has
	case e.accept("contains"):
		return strings.Contains(value, e.text()) && has
	case e.accept("starts", "with"):
		return strings.HasPrefix(value, e.text()) && has
	case e.accept("ends", "with"):
		return strings.HasSuffix(value, e.text()) && has
	}
	e.unknown = true
	return false
}

// label consumes a key, and looks it up. The labels of the service account, and other labels of Calico, are unknown.
func (e *evaluator) label() (value string, has bool) {
	key := e.next()
	value, has = e.set[key]
	e.require(word.MatchString(key) && !strings.HasPrefix(key, "pcsa.") &&
		(has || !strings.Contains(key, "projectcalico.org/")))
	return value, has
}

func (e *evaluator) text() string {
	if t := e.next(); len(t) >= 2 && (t[0] == '"' || t[0] == '\'') {
		return t[1 : len(t)-1]
	}
	e.unknown = true
	return ""
}

func (e *evaluator) texts() (list []string) {
	e.require(e.accept("{"))
	for !e.unknown && !e.accept("}") {
		e.require(len(list) == 0 || e.accept(","))
		list = append(list, e.text())
	}
	return list
}
