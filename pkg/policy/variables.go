package policy

import (
	"fmt"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// variable matches what envsubst, Kubernetes or Helm would have replaced. The rest of a value may be a secret.
var variable = regexp.MustCompile(
	`\$\{[A-Za-z_]\w*(:?[-=?]|\})|\$\(?[A-Z][A-Z0-9_]{2,}\b|\{\{-? *\.Values\.[\w.]+`)

// noteOnVariable returns "" if a text has no variable.
func noteOnVariable(text string) string {
	if !strings.ContainsAny(text, "${") {
		return ""
	}
	name := strings.Trim(variable.FindString(text), "${}():-=? ")
	if name == "" {
		return ""
	}
	return fmt.Sprintf("nothing replaces the variable %s here, so it is read as text. Write its value, "+
		"or render the file first", name)
}

// noteVariables notes the variables in all the text of a policy or a team.
func (r *reader) noteVariables(n *yaml.Node) {
	if text := noteOnVariable(n.Value); text != "" {
		r.noteAt(n, "%s", text)
	}
	for _, child := range n.Content {
		r.noteVariables(child)
	}
}

// notesOnOtherVariables notes one in the name of the domain, and the first in its overrides.
func (d *Domain) notesOnOtherVariables() (notes Faults) {
	if text := noteOnVariable(d.name); text != "" && len(d.origins) > 0 {
		notes = append(notes, Fault{File: d.origins[0].file, Text: "domain: " + text})
	}
	for _, o := range d.overrides.all {
		for _, t := range o.when {
			if text := noteOnVariable(t.value); text != "" {
				return append(notes, Fault{File: o.form.file, Line: int(t.line), Text: text})
			}
		}
	}
	return notes
}

// checkVariableInPath reports a path that a variable makes invalid. It returns false after an error.
func (m *mapping) checkVariableInPath(name string) bool {
	n := m.Get(name)
	text := noteOnVariable(n.Value)
	if text == "" || pathForm.MatchString(n.Value) {
		return true
	}
	m.Fault(n, "%s: %s", name, text)
	return false
}
