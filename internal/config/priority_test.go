package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestNomadPriority(t *testing.T) {
	for text, want := range map[string]string{
		"":                    "0 0",
		"nomadPriority: safe": "50 10",
		"nomadPriority: 0":    `nomadPriority: "0" must be`,
		"nomadPriority: '30'": "without quotes",
		"nomadPriority: true": "nomadPriority",

		"nomadPriority: safe\nvirtualNodes: [{name: a, nomadPriority: 30}]": "30 30",
		"virtualNodes: [{name: a, nomadPriority: 100}]":                     "virtualNodes[0].nomadPriority",
	} {
		c, err := load(t, text)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(c.VirtualNodes[0].JobPriority(false), c.VirtualNodes[0].JobPriority(true))
		}
		if err == nil && got != want || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
