module github.com/baton-ha/baton/scripts/lab

go 1.26.0
