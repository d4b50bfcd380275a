package console

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// The file of names has a client in each line, and after a tab its label. Or it is a table, as a spreadsheet saves it.
// A value can have commas itself, as CN=acme,O=shop does, so the lines of a table are also read as plain ones. That
// does no harm, because a line counts only if its hash is that of a bucket.

// labelHeadings are what a header can call the column of the labels.
var labelHeadings = []string{
	"label", "name", "display name", "client name", "customer name", "company name", "tenant name",
}

// maxTitleRows is how many rows can stand above the header.
const maxTitleRows = 5

// parseNames reads the file. IsCSV is true if its name says that it is a table. IsKey has the keys of the
// policies, in lower case.
func parseNames(content []byte, isCSV bool, isKey map[string]bool) ([]Client, error) {
	decoded, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), content)
	if err != nil || slices.Contains(decoded, 0) {
		return nil, errors.New("this is no text in UTF-8, or in UTF-16 with a byte order mark: save it as CSV in UTF-8")
	}
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(decoded))
	isUTF16 := slices.Contains(content, 0)
	separator, isTable := separatorOf(text, isCSV || isUTF16)
	if !isTable {
		return parseLines(text), nil
	}
	rows, err := readRows(text, separator)
	hasColumns := separator != '\t' && strings.ContainsRune(text, separator)
	switch {
	case err != nil && (isCSV || isUTF16) && hasColumns:
		return nil, fmt.Errorf("%w: put the cell between quotes, and double each quote in it", err)
	case err != nil:
		return parseLines(text), nil
	case separator == '\t':
		return parseTable(rows, isKey), nil
	default: // Of two clients with the same bucket, the later one counts.
		return append(parseLines(text), parseTable(rows, isKey)...), nil
	}
}

func isComment(line string) bool { return strings.HasPrefix(line, "#") }

func parseLines(text string) (clients []Client) {
	for _, line := range lines(text) {
		if isComment(line) {
			continue
		}
		given, label, _ := strings.Cut(line, "\t")
		if strings.Contains(given, "=") && parseKeys(line).pairs != nil { // Tabs separate its pairs.
			given, label = line, ""
		}
		given, label = strings.TrimSpace(given), unquote(strings.TrimSpace(label))
		if value := unquote(given); value != given && value != "" { // The quotes can also be part of the value.
			clients = append(clients, newClient(value, label))
		}
		clients = append(clients, newClient(given, label))
	}
	return clients
}

var quotedCell = regexp.MustCompile(`^"([^"]|"")*"$`)

// unquote removes the quotes that a spreadsheet puts around a cell.
func unquote(cell string) string {
	if !quotedCell.MatchString(cell) {
		return cell
	}
	return strings.ReplaceAll(cell[1:len(cell)-1], `""`, `"`)
}

func newClient(text, label string) Client {
	return Client{Name: cmp.Or(label, text), HasLabel: label != "", text: text, keys: parseKeys(text)}
}

// separatorOf returns the separator that most lines have outside quotes. Unless the text is known to come from a
// spreadsheet, it is a table only if that holds for most lines, and a tab means plain lines.
func separatorOf(text string, isOfSpreadsheet bool) (separator rune, isTable bool) {
	all := slices.DeleteFunc(lines(text), isComment)
	if len(all) > 0 && len(all[0]) == len("sep=;") && strings.HasPrefix(all[0], "sep=") { // Excel reads this line.
		return rune(all[0][len("sep=")]), true
	}
	counts := map[rune]int{}
	for _, line := range all {
		var unquoted strings.Builder
		for i, part := range strings.Split(line, `"`) {
			if i%2 == 0 {
				unquoted.WriteString(part)
			}
		}
		for _, candidate := range "\t;," {
			if strings.ContainsRune(unquoted.String(), candidate) {
				counts[candidate]++
			}
		}
	}
	if counts['\t'] > 0 && (!isOfSpreadsheet || counts['\t'] >= max(counts[';'], counts[','])) {
		return '\t', isOfSpreadsheet
	}
	separator = ','
	if counts[';'] > 0 && counts[';'] >= counts[','] {
		separator = ';'
	}
	return separator, isOfSpreadsheet || 2*counts[separator] > len(all)
}

// readRows returns the rows that are not empty, without spaces around their cells.
func readRows(text string, separator rune) ([][]string, error) {
	if !utf8.ValidString(text) { // Excel saves plain CSV in the code page of Windows.
		text, _ = charmap.Windows1252.NewDecoder().String(text) // It accepts every byte.
	}
	newReader := func() *csv.Reader {
		r := csv.NewReader(strings.NewReader(text))
		r.Comma, r.Comment, r.FieldsPerRecord, r.TrimLeadingSpace = separator, '#', -1, separator != '\t'
		return r
	}
	rows, err := newReader().ReadAll()
	if errors.Is(err, csv.ErrBareQuote) { // A quote within a cell, as in 12" pipe, is a part of it.
		reader := newReader()
		reader.LazyQuotes = true
		rows, err = reader.ReadAll()
	}
	for _, row := range rows {
		for i, cell := range row {
			row[i] = strings.TrimSpace(strings.ReplaceAll(cell, "\n", " "))
		}
	}
	return slices.DeleteFunc(rows, func(row []string) bool { return cmp.Or(row...) == "" || row[0] == "sep=" }), err
}

// parseTable takes the value from the first column and the label from the second, unless a header names the labels.
func parseTable(rows [][]string, isKey map[string]bool) (clients []Client) {
	header, labelAt, rows := cutHeader(rows, isKey)
	for _, row := range rows {
		if all := strings.Join(row, " "); header == nil && strings.Contains(row[0], "=") && parseKeys(all).value == "" {
			clients = append(clients, newClient(strings.TrimSpace(all), "")) // Each cell is a pair.
			continue
		}
		var label string
		var columns []policy.Entry
		for i, cell := range row {
			switch {
			case i == labelAt:
				label = cell
			case i < len(header) && header[i] != "":
				columns = append(columns, policy.Entry{Key: header[i], Value: cell})
			}
		}
		value := row[0]
		if len(columns) > 0 {
			value = columns[0].Value
		}
		if value != "" {
			c := newClient(value, label)
			c.columns = columns
			clients = append(clients, c)
		}
	}
	return clients
}

// cutHeader returns the header, the column of the labels and the rows below. A header has one of labelHeadings, or
// a key and a column left for the labels. Any other is not recognized, and becomes a client that no request has.
func cutHeader(rows [][]string, isKey map[string]bool) (header []string, labelAt int, rest [][]string) {
	spaced := strings.NewReplacer("_", " ", "-", " ")
	for i, row := range rows[:min(len(rows), 1+maxTitleRows)] {
		for _, heading := range labelHeadings {
			at := slices.IndexFunc(row, func(cell string) bool { return strings.EqualFold(spaced.Replace(cell), heading) })
			if at >= 0 && cmp.Or(slices.Delete(slices.Clone(row), at, at+1)...) != "" {
				return row, at, rows[i+1:]
			}
		}
	}
	namesKey := func(cell string) bool { return isKey[strings.ToLower(cell)] }
	top := slices.IndexFunc(rows, func(row []string) bool { return cmp.Or(row[1:]...) != "" }) // below any title
	if top >= 0 && top <= maxTitleRows && slices.ContainsFunc(rows[top], namesKey) {
		for at, cell := range rows[top] {
			if at > 0 && cell != "" && !namesKey(cell) { // The first column has values, which can be secret.
				return rows[top], at, rows[top+1:]
			}
		}
	}
	return nil, 1, rows
}
