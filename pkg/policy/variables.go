package policy

import (
	"fmt"
	"regexp"
	"slices"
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

// wholeVariable accepts neither the $WORD in a password, nor the beginning ${JNDI:- of an attack that a policy denies.
var wholeVariable = regexp.MustCompile(
	`\$\{[A-Za-z_]\w*(:?[-=?][^}]*)?\}|\$\([A-Z][A-Z0-9_]{2,}\)|\{\{-? *\.Values\.[\w.]+`)

// requestFields say which requests a policy or a team covers, and what is read from them.
var requestFields = []string{"descriptor", "match", "except", "per", "cost"}

// checkVariables finds the variables in all fields of a policy or a team.
func (r *reader) checkVariables(n *yaml.Node) {
	for field := range slices.Chunk(n.Content, 2) {
		r.checkVariable(field[1], slices.Contains(requestFields, field[0].Value))
	}
}

// checkVariable finds those in all the text of a field. One is a mistake only where it is compared with requests: a
// body with a variable still denies.
func (r *reader) checkVariable(n *yaml.Node, isCompared bool) {
	switch text := noteOnVariable(n.Value); {
	case text == "" || isConfirmed(n):
	case isCompared && wholeVariable.MatchString(n.Value):
		r.mistakeAt(n, "%s. %s", noteOnVariable(wholeVariable.FindString(n.Value)), toConfirmText)
	default:
		r.noteAt(n, "%s", text)
	}
	for _, child := range n.Content {
		r.checkVariable(child, isCompared)
	}
}

// noteOnOverrideVariables notes the first variable in the overrides.
func (d *Domain) noteOnOverrideVariables() Faults {
	for _, o := range d.overrides.all {
		for _, t := range o.when {
			if text := noteOnVariable(t.value); text != "" {
				return Faults{{File: o.form.file, Line: int(t.line), Text: text}}
			}
		}
	}
	return nil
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
