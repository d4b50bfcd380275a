package policy

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/denial"
)

// notesOnOverrideBodies notes the bodies of overrides that are almost JSON. Each customer can have a body of their own
// that names them. So it quotes no body, and notes only the first override with each kind of error.
func (d *Domain) notesOnOverrideBodies() (notes Faults) {
	texts, counts := map[*overrideForm]string{}, map[string]int{}
	for _, o := range d.overrides.all {
		text, isKnown := texts[o.form]
		if r := o.form.response; !isKnown && r != nil {
			if isAlmostJSON(r) {
				_, advice := repairJSON(r.Body)
				text = describeInvalidJSON(r) + advice + likeJSON
			}
			texts[o.form] = text
		}
		if counts[text]++; text != "" && counts[text] == 1 {
			notes = append(notes, Fault{File: o.form.file, Line: o.line, Text: text})
		}
	}
	for i, f := range notes {
		if more := counts[f.Text] - 1; more > 0 {
			notes[i].Text += fmt.Sprintf(" (also in %d later overrides)", more)
		}
	}
	return notes
}

const likeJSON = `, like body: '{"error": "slow down"}'`

// noteOnBody notes a policy's body that is almost JSON.
func noteOnBody(r *denial.Response) string {
	if !isAlmostJSON(r) {
		return ""
	}
	repaired, advice := repairJSON(r.Body)
	if !json.Valid([]byte(repaired)) {
		return describeInvalidJSON(r) + advice + likeJSON
	}
	oneLine := lineBreak.ReplaceAllString(strings.TrimSpace(repaired), " ")
	return describeInvalidJSON(r) + advice + ". Write body: '" + strings.ReplaceAll(oneLine, "'", "''") + "'"
}

var (
	lineBreak = regexp.MustCompile(`\s*[\r\n]\s*`)
	// jsonStart is how an object or an array begins, unlike a text such as "[429] slow down" or "{name} is busy".
	jsonStart = regexp.MustCompile(`^[\s'‘“]*(\[\s*["'‘“„{]|\{[\s\x{a0}]*(\\?["'‘’“”„]|[\w-]+\s*:))`)
	// jsonToken is a string in any quotes, a word, a trailing comma with its bracket, or a no-break space.
	jsonToken = regexp.MustCompile(`"(\\.|[^"\\])*"|'(\\.|[^'\\])*'|[“”„][^“”]*[“”]|‘[^’]*’|[\w.+-]+|,\s*[}\]]|\x{a0}`)
)

func isAlmostJSON(r *denial.Response) bool {
	mediaType, _, _ := strings.Cut(strings.ToLower(r.ContentType), ";")
	isDeclared := mediaType == "application/json" || strings.HasSuffix(mediaType, "+json")
	return (isDeclared || r.ContentType == plainText && jsonStart.MatchString(r.Body)) && !json.Valid([]byte(r.Body))
}

func describeInvalidJSON(r *denial.Response) string {
	if r.ContentType == plainText {
		return "body is not valid JSON, so it is sent as text/plain: "
	}
	return "body is not valid JSON, although its content-type says so: "
}

// repairJSON corrects the common errors in a body. The advice is for the first of them, and quotes nothing.
func repairJSON(body string) (repaired, advice string) {
	repaired = jsonToken.ReplaceAllStringFunc(body, func(token string) string {
		token, remedy := repairToken(token)
		if advice == "" {
			advice = remedy
		}
		return token
	})
	if !json.Valid([]byte(repaired)) {
		advice = "check its quotes, commas and brackets"
	}
	return repaired, advice
}

var pythonConstants = map[string]string{"True": "true", "False": "false", "None": "null"}

var intoDoubleQuotes = strings.NewReplacer(`\\`, `\\`, `\"`, `\"`, `\'`, `'`, `"`, `\"`)

// repairToken corrects a match of jsonToken. The advice is empty if the token stays as it is.
func repairToken(token string) (repaired, advice string) {
	switch runes := []rune(token); {
	case runes[0] == '"' || json.Valid([]byte(token)):
		return token, ""
	case runes[0] == ',':
		return token[1:], "remove the comma before the closing bracket"
	case runes[0] == '\u00a0':
		return " ", "replace the no-break space with a space"
	case strings.ContainsRune("'‘“”„", runes[0]):
		inner := string(runes[1 : len(runes)-1])
		if strings.HasPrefix(inner, `{"`) && json.Valid([]byte(inner)) {
			return inner, "remove the extra quotes around the object"
		}
		return `"` + intoDoubleQuotes.Replace(inner) + `"`, "use straight double quotes"
	case pythonConstants[token] != "":
		return pythonConstants[token], "spell the constants true, false and null"
	default:
		return `"` + token + `"`, "put keys and strings into double quotes"
	}
}
