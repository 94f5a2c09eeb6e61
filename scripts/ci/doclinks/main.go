// Command doclinks reports references to Go declarations that do not exist, such as those that a rename left behind.
// `make lint` runs it in the repository root:
//
//	go run ./scripts/ci/doclinks
//
// It reads every Go file and Markdown guide below the current directory, including tests, files behind build tags and
// nested modules. It only parses them, so they need not compile.
//
// # Comments
//
// Every link in a comment must name a declaration. The syntax is that of Go's doc links, but links are checked in all
// comments, and they may also name unexported declarations and fields:
//
//	[check]  [*tree]  [tree.load]  [os]  [os.Exit]  [ast.File.Comments]  [go/ast.File]
//
// A method or field must be qualified with its type. The file need not import the package that qualifies a name,
// because a comment may refer to a higher layer.
//
// Brackets are not a link if they touch a word or a quote, as in a[i] and "[WARN]". In an indented block, a word in a
// single case, such as "[flags]" or "[FILE]", is taken to be an optional argument.
//
// # Guides
//
// A qualified name in a code span, such as `chain.Map` or `Store.Tip`, must name a declaration if its first part is one
// of our packages or types, or looks like an exported type. Any other first part may be a variable, as in `ctx.Sender`,
// so the old name of a package or an unexported type goes unnoticed. Names without a capital letter are skipped,
// because they are usually config keys, such as `api.listen`. So are file names and fenced code blocks.
package main

import (
	"fmt"
	"os"
)

func main() {
	broken, err := check(".")
	if err != nil {
		fmt.Fprintln(os.Stderr, "doclinks:", err)
		os.Exit(2)
	}
	for _, line := range broken {
		fmt.Println(line)
	}
	if len(broken) > 0 {
		os.Exit(1)
	}
}
