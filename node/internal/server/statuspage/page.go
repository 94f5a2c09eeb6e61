package statuspage

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"
)

//go:embed static
var static embed.FS

const (
	// root is the [http.ServeMux] pattern for index.html. It matches only "/".
	root = "/{$}"
	// directory is the URL path prefix of the scripts, style sheets and images.
	directory = "/page/"
)

// policy is the page's Content-Security-Policy. It allows only what the page needs; see the package comment.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types " +
	"'none'"

// File is an HTTP handler that serves one of the page's files. It is safe for concurrent use.
type File struct {
	// Path is the file's URL path, as an [http.ServeMux] pattern.
	Path string

	name, contentType, tag string
	body                   []byte
}

// Files returns all files of the page. It fails only if a file's extension has no known content type.
func Files() ([]*File, error) {
	var files []*File
	err := fs.WalkDir(static, "static", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		body, err := static.ReadFile(name)
		if err != nil {
			return err
		}
		contentType, err := contentTypeOf(name)
		if err != nil {
			return err
		}
		sum := sha256.Sum256(body)
		f := &File{
			Path: directory + path.Base(name), name: path.Base(name), contentType: contentType, body: body,
			tag: `"` + hex.EncodeToString(sum[:12]) + `"`,
		}
		switch f.name {
		case "index.html":
			f.Path = root
		case "api.html":
			f.Path = "/docs"
		}
		files = append(files, f)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("page: %w", err)
	}
	return files, nil
}

// contentTypeOf returns the content type for a file name. We avoid package mime, whose results depend on the host's
// MIME tables.
func contentTypeOf(name string) (string, error) {
	switch path.Ext(name) {
	case ".html":
		return "text/html; charset=utf-8", nil
	case ".css":
		return "text/css; charset=utf-8", nil
	case ".js":
		return "text/javascript; charset=utf-8", nil
	case ".svg":
		return "image/svg+xml", nil
	}
	return "", fmt.Errorf("%s: no content type is known for this file extension", name)
}

// ServeHTTP serves the file, or responds with 304 if the client's cached copy is current.
func (f *File) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Type", f.contentType)
	h.Set("Cache-Control", "no-cache") // always revalidate; the ETag avoids a repeated download
	h.Set("ETag", f.tag)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Content-Security-Policy", policy)
	if strings.HasPrefix(f.contentType, "text/html") {
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Permissions-Policy", "camera=(), geolocation=(), microphone=()")
		h.Set("X-Frame-Options", "DENY") // for browsers without frame-ancestors
	}
	http.ServeContent(w, r, f.name, time.Time{}, bytes.NewReader(f.body))
}
