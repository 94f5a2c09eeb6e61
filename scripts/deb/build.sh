#!/usr/bin/env bash
# Builds the Debian package of a program in the directory $1 and prints its path. NAME is the name of the program, and
# MAIN the directory of its main package, which calls cli.Main with the same name. The default is baton. MAINTAINER,
# HOMEPAGE and LICENSE are fields of the package; the default of MAINTAINER is the user of git. README.md, LICENSE
# and CHANGELOG.md come from the program's module. The build is reproducible. SOURCE_DATE_EPOCH is the only time in
# the package; its default is the time of the last commit.
set -euo pipefail
out=$(mkdir -p "$1" && cd "$1" && pwd)
repo=$(cd "$(dirname "$0")/../.." && pwd)
DEB_NAME=${NAME:-baton}
main=$(cd "${MAIN:-$repo/cmd/baton}" && pwd)
cd "$repo"
if [ "$DEB_NAME" = baton ]; then
	MAINTAINER="The baton authors <baton-ha@users.noreply.github.com>" HOMEPAGE=https://github.com/baton-ha/baton LICENSE=Apache-2.0
fi
DEB_MAINTAINER=${MAINTAINER:-$(git -C "$main" config user.name) <$(git -C "$main" config user.email)>}
go=${GO:-go}
module=$("$go" -C "$main" list -f '{{.Module.Dir}}' .)
export LC_ALL=C TZ=UTC
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$main" log -1 --format=%ct)}
version=${VERSION:-$(git -C "$main" describe --tags --always --dirty)}
case $version in
v[0-9]* | [0-9]*.*) DEB_VERSION=${version#v} ;;
*) DEB_VERSION=0~$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y%m%d).$version ;;
esac
DEB_VERSION=${DEB_VERSION//-/+}
DEB_ARCH=$("$go" env GOARCH)
DEB_MTIME=$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ)
DEB_STAGE=$(mktemp -d)
trap 'rm -rf "$DEB_STAGE"' EXIT
usr=$DEB_STAGE/usr
umask 022

put() { # put MODE FROM TO
	install -D -m "$1" "$2" "$usr/$3"
}
env=$(tr a-z- A-Z_ <<<"$DEB_NAME")
put_renamed() { # like put, for a text about baton
	sed "s/\bbaton\b/$DEB_NAME/g; s/\bBATON_/${env}_/g; s/\b$DEB_NAME-\(chaos\|validator\)\b/baton-\1/g" "$2" >"$DEB_STAGE/text"
	put "$1" "$DEB_STAGE/text" "$3"
}
mkdir -p "$usr/bin"
build() { # build FILE
	"$go" -C "$main" build -trimpath -buildvcs=false -ldflags "-s -w -X github.com/baton-ha/baton/cmd/cli/command.version=$version" -o "$1" .
}
CGO_ENABLED=0 GOFLAGS= build "$usr/bin/$DEB_NAME"
put_renamed 644 scripts/systemd/baton.service "lib/systemd/system/$DEB_NAME.service"
put_renamed 644 scripts/systemd/baton@.service "lib/systemd/system/$DEB_NAME@.service"
for unit in service timer; do
	put_renamed 644 scripts/systemd/baton-backup.$unit "lib/systemd/system/$DEB_NAME-backup.$unit"
done
put_renamed 644 scripts/systemd/baton.sysusers "lib/sysusers.d/$DEB_NAME.conf"
put_renamed 644 scripts/systemd/baton.tmpfiles "lib/tmpfiles.d/$DEB_NAME.conf"
for script in postinst prerm postrm; do
	put_renamed 755 scripts/deb/$script "../$script"
done

# The names of the metrics stay: they are the same in every program.
for file in alerts.yml bridge-alerts.yml grafana.json; do
	put_renamed 644 "scripts/monitoring/$file" "share/$DEB_NAME/monitoring/$file"
done

doc=$usr/share/doc/$DEB_NAME
for file in node/docs/*.md; do # the program's README.md replaces their index
	put_renamed 644 "$file" "share/doc/$DEB_NAME/${file##*/}"
done
for file in README.md:README.md LICENSE:copyright CHANGELOG.md:changelog; do
	[ ! -e "$module/${file%:*}" ] || put 644 "$module/${file%:*}" "share/doc/$DEB_NAME/${file#*:}"
done
if [ "$DEB_ARCH" = "$("$go" env GOHOSTARCH)" ]; then
	program=$usr/bin/$DEB_NAME
else
	program=$DEB_STAGE/program
	GOOS= GOARCH= GOFLAGS= build "$program"
fi
mkdir -p "$usr/share/man/man1" "$doc/examples"
"$program" docs man --out "$usr/share/man/man1"
"$program" docs config >"$doc/examples/config.json"
for shell in bash zsh fish; do
	"$program" completion $shell >"$DEB_STAGE/$shell"
done
put 644 "$DEB_STAGE/bash" "share/bash-completion/completions/$DEB_NAME"
put 644 "$DEB_STAGE/zsh" "share/zsh/vendor-completions/_$DEB_NAME"
put 644 "$DEB_STAGE/fish" "share/fish/vendor_completions.d/$DEB_NAME.fish"
gzip -9n "$usr"/share/man/man1/*.1
[ ! -e "$doc/changelog" ] || gzip -9n "$doc/changelog"
find "$DEB_STAGE" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +

sed -e "s|\${DEB_ARCH}|$DEB_ARCH|; s|\${DEB_VERSION}|$DEB_VERSION|; s|\${DEB_MTIME}|$DEB_MTIME|; s|\${DEB_STAGE}|$DEB_STAGE|" \
	-e "s|\${DEB_NAME}|$DEB_NAME|; s|\${DEB_MAINTAINER}|$DEB_MAINTAINER|; s|\${DEB_HOMEPAGE}|${HOMEPAGE:-}|; s|\${DEB_LICENSE}|${LICENSE:-}|" scripts/deb/nfpm.yaml >"$DEB_STAGE/nfpm.yaml"
GOFLAGS= GOARCH= "$go" tool -modfile=scripts/deb/go.mod nfpm package --config "$DEB_STAGE/nfpm.yaml" --packager deb \
	--target "$out/${DEB_NAME}_${DEB_VERSION}_$DEB_ARCH.deb" >&2
echo "$out/${DEB_NAME}_${DEB_VERSION}_$DEB_ARCH.deb"
