package cnipolicy

import "testing"

func TestAdminPolicies(t *testing.T) {
	const team, web = "{matchLabels: {team: a}}", "{matchLabels: {app: web}}"
	for subject, want := range map[string]bool{
		"{namespaces: {}}":                   true,
		"{namespaces: " + team + "}":         true,
		"{namespaces: " + web + "}":          false,
		"{pods: {podSelector: " + web + "}}": true,
		"{pods: {namespaceSelector: " + team + ", podSelector: " + web + "}}":           true,
		"{pods: {namespaceSelector: " + team + ", podSelector: " + team + "}}":          false,
		"{pods: {namespaceSelector: " + web + ", podSelector: {}}}":                     false,
		"{namespaces: {matchExpressions: [{key: team, operator: NotIn, values: [a]}]}}": false,
		"{namespaces: {matchExpressions: [{key: team, operator: Unknown}]}}":            true,
		"{serviceAccounts: {}}": true,
	} {
		if adminSelects(parse(t, "spec: {subject: "+subject+"}"), pod, ns) != want {
			t.Errorf("%s: want %t", subject, want)
		}
	}
}
