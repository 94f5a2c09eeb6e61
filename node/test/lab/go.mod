module github.com/baton-ha/baton/node/test/lab

go 1.27.0
