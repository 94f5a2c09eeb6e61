#!/usr/bin/env bash
# Prints the Debian version for a version such as v1.0.0-beta.1, or for the output of git describe.
#
#	version.sh VERSION
#
# A pre-release sorts before its release, and the commits after a tag sort after that tag.
set -euo pipefail

[[ ${1#v} =~ ^(.*)(-[0-9]+-g[0-9a-f]{7,})(-dirty)?$ || ${1#v} =~ ^(.*)()(-dirty)$ || ${1#v} =~ ^(.*)()()$ ]]
tag=${BASH_REMATCH[1]} later=${BASH_REMATCH[2]}${BASH_REMATCH[3]}
[[ ! $tag =~ ^[^+]*- ]] || tag=${tag/-/\~} # a hyphen after a plus belongs to the build metadata
version=$tag$later
echo "${version//-/+}"
