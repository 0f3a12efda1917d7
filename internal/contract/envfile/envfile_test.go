package envfile

import (
	"fmt"
	"testing"
)

func TestParse(t *testing.T) {
	invalid := func(line int) string { return fmt.Sprintf("line %d must have the form NAME='VALUE'", line) }
	for text, want := range map[string]string{
		"":                                 "map[] <nil>",
		"\n \n # A='no'\n\tA='$x\\' # 'b'": `map["A":"$x\\"] <nil>`,
		"A='1\r\n#=2'\r\nA='3'\nB= 'x'\n":  `map["A":"1\n#=2" "B":""] <nil>`,
		"A='\n'\nB=secret\nC='3'":          `map["A":"\n"] ` + invalid(3),
		"A ='1'":                           "map[] " + invalid(1),
		"='1'":                             "map[] " + invalid(1),
		"A='1'x":                           "map[] " + invalid(1),
		"A='open\n":                        "map[] " + invalid(1),
		"A='\x00'":                         "map[] " + invalid(1),
	} {
		values, err := Parse(text)
		if got := fmt.Sprintf("%q %v", values, err); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
