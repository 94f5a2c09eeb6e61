package main

import (
	"fmt"
	"go/ast"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	// bracketed matches a name in brackets, which is a link unless one of the next three patterns applies.
	bracketed = regexp.MustCompile(`\[\*?((?:[\w.-]+/)*[A-Za-z_]\w*(?:\.\w+)*)\]`)
	// The text before or after the brackets may show that they are part of an expression, a string or a Markdown link.
	notBeforeLink = regexp.MustCompile(`[\w\])"]$`)
	notAfterLink  = regexp.MustCompile(`^[\w\[(]`)
	// optionalArgument matches the text of an optional argument in a usage line.
	optionalArgument = regexp.MustCompile(`^(?:[a-z]+|[A-Z]+)$`)
	// urlLink matches a line that defines the text in brackets as a link to a URL.
	urlLink = regexp.MustCompile(`(?m)^\[([^\]]+)\]: \w+://`)

	// codeSpan matches a code span in a guide, which may continue on the next line. It also matches fenced code blocks
	// and spans in double backquotes, so that the backquotes inside them are skipped.
	codeSpan = regexp.MustCompile("(?s)```.*?```|``.*?``|`([^`]+)`")
	// qualified matches a qualified name, unless it is a part of a path or of a longer name.
	qualified = regexp.MustCompile(`(?:^|[^\w./-])([A-Za-z]\w*(?:\.[A-Za-z]\w*)+)`)
	// exportedType matches names such as Store, but not JSON or the X in X.Y.Z.
	exportedType = regexp.MustCompile(`^[A-Z].*[a-z]`)
)

// check returns a message for each broken reference in the Go files and guides below root.
func check(root string) ([]string, error) {
	t, err := readTree(root)
	if err != nil {
		return nil, err
	}
	var broken []string
	for _, p := range t.packages {
		for _, file := range p.files {
			for _, comment := range file.Comments {
				broken = append(broken, t.checkComment(p, file, comment)...)
			}
		}
	}
	for _, guide := range t.guides {
		text, err := os.ReadFile(filepath.Join(root, guide))
		if err != nil {
			return nil, err
		}
		broken = append(broken, t.checkGuide(guide, string(text))...)
	}
	return broken, t.importErr
}

// checkComment returns a message for each broken link in a comment.
func (t *tree) checkComment(p *pkg, file *ast.File, group *ast.CommentGroup) (broken []string) {
	var urls []string
	for _, m := range urlLink.FindAllStringSubmatch(group.Text(), -1) {
		urls = append(urls, m[1])
	}
	for _, comment := range group.List {
		text := comment.Text
		for _, m := range bracketed.FindAllStringSubmatchIndex(text, -1) {
			link := text[m[2]:m[3]]
			if notBeforeLink.MatchString(text[:m[0]]) || notAfterLink.MatchString(text[m[1]:]) ||
				strings.HasPrefix(text, "//\t") && optionalArgument.MatchString(link) {
				continue
			}
			if !slices.Contains(urls, link) && !t.resolveLink(p, file, link) {
				at := t.fset.Position(comment.Pos())
				line := at.Line + strings.Count(text[:m[0]], "\n")
				broken = append(broken, fmt.Sprintf("%s:%d: [%s] names no declaration", at.Filename, line, link))
			}
		}
	}
	return broken
}

// resolveLink reports whether a link in a file of package p names a declaration or a package.
func (t *tree) resolveLink(p *pkg, file *ast.File, link string) bool {
	slash := strings.LastIndex(link, "/") + 1
	names := strings.Split(link[slash:], ".")
	qualifier, rest := link[:slash]+names[0], names[1:]
	if slash == 0 && (t.declares(p, names) || types.Universe.Lookup(link) != nil) {
		return true
	}
	if path := t.importedAs(file, qualifier); path != "" {
		return t.declares(t.load(p.dir, path), rest)
	}
	// A single word must be a package that the file imports. Otherwise a link to a deleted function named "history"
	// would pass because a package has that name.
	if slash == 0 && len(rest) == 0 {
		return false
	}
	for _, other := range t.packages {
		if (other.name == qualifier || strings.HasSuffix("/"+other.path, "/"+qualifier)) && t.declares(other, rest) {
			return true
		}
	}
	return t.declaredExternally(p.dir, qualifier, rest)
}

// checkGuide returns a message for each broken name in the code spans of a Markdown file.
func (t *tree) checkGuide(file, text string) (broken []string) {
	for _, span := range codeSpan.FindAllStringSubmatchIndex(text, -1) {
		if span[2] < 0 {
			continue
		}
		for _, m := range qualified.FindAllStringSubmatch(text[span[2]:span[3]], -1) {
			if name := m[1]; t.isBrokenName(name) {
				line := 1 + strings.Count(text[:span[0]], "\n")
				broken = append(broken, fmt.Sprintf("%s:%d: `%s` names no declaration", file, line, name))
			}
		}
	}
	return broken
}

// isBrokenName reports whether a qualified name in a guide looks like a declaration of ours, but names nothing.
func (t *tree) isBrokenName(name string) bool {
	if name == strings.ToLower(name) || t.fileNames[name] {
		return false
	}
	names := strings.Split(name, ".")
	ours := exportedType.MatchString(names[0])
	for _, p := range t.packages {
		if p.name == names[0] && t.declares(p, names[1:]) || t.declares(p, names) {
			return false
		}
		ours = ours || p.name == names[0] || p.isType[names[0]]
	}
	// A standard package may have the same name as one of our types, as in `log.Fatal`.
	return ours && !t.declaredExternally(t.root, names[0], names[1:])
}
