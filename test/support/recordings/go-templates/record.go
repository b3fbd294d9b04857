// Records the output of Go's text/template for each template in cases.json.
//
//	go run record.go <cases.json >new.json
package main

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"text/template"
)

type file struct {
	Data  any          `json:"data"`
	Cases [][2]*string `json:"cases"` // Pairs of template and output. The output is null if parsing or execution fails.
}

// Template functions of the docker CLI (cli/templates).
var functions = template.FuncMap{
	"json": func(value any) string {
		var text bytes.Buffer
		encoder := json.NewEncoder(&text)
		encoder.SetEscapeHTML(false)
		encoder.Encode(value)
		return strings.TrimSpace(text.String())
	},
	"split": strings.Split,
	"join": func(list []any, separator string) string {
		texts := []string{}
		for _, item := range list {
			texts = append(texts, item.(string))
		}
		return strings.Join(texts, separator)
	},
	"lower": strings.ToLower,
	"upper": strings.ToUpper,
	"title": strings.Title,
	"pad": func(text string, before, after int) string {
		if text == "" {
			return text
		}
		return strings.Repeat(" ", before) + text + strings.Repeat(" ", after)
	},
	"truncate": func(text string, length int) string {
		if len(text) < length {
			return text
		}
		return text[:length]
	},
}

// Converts whole JSON numbers from float64 to int, recursively.
func withIntegers(value any) any {
	switch typed := value.(type) {
	case map[string]any:
		for key, inner := range typed {
			typed[key] = withIntegers(inner)
		}
	case []any:
		for index, inner := range typed {
			typed[index] = withIntegers(inner)
		}
	case float64:
		if typed == float64(int(typed)) {
			return int(typed)
		}
	}
	return value
}

func main() {
	recorded := file{}
	if err := json.NewDecoder(os.Stdin).Decode(&recorded); err != nil {
		panic(err)
	}
	data := withIntegers(recorded.Data)
	for index, one := range recorded.Cases {
		recorded.Cases[index][1] = nil
		parsed, err := template.New("").Funcs(functions).Option("missingkey=error").Parse(*one[0])
		if err != nil {
			continue
		}
		var text bytes.Buffer
		if parsed.Execute(&text, data) == nil {
			output := text.String()
			recorded.Cases[index][1] = &output
		}
	}
	encoder := json.NewEncoder(os.Stdout)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	encoder.Encode(recorded)
}
