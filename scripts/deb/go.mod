module github.com/baton-ha/baton/scripts/deb

go 1.27.4

tool (
	github.com/baton-ha/baton/scripts/deb/licenses
	github.com/cpuguy83/go-md2man/v2
)

require (
	github.com/google/licensecheck v0.3.1
	golang.org/x/mod v0.44.0
)

require (
	github.com/cpuguy83/go-md2man/v2 v2.0.7 // indirect
	github.com/russross/blackfriday/v2 v2.1.0 // indirect
)
