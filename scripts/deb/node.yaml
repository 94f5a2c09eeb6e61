# Appended to nfpm.yaml for baton and for custom node binaries.
description: |-
  highly available block chain for an application
  ${DEB_NAME} runs an application as a signed block chain on three or five machines.
  An elected leader produces the blocks, which are signed only after a majority
  has stored them. If the leader fails, another machine takes over.
# dpkg must refuse to replace one application with another.
provides:
  - baton-node
conflicts:
  - baton-node
depends:
  - passwd
suggests:
  - bash-completion
scripts:
  postinstall: ${DEB_STAGE}/postinst
  preremove: ${DEB_STAGE}/prerm
  postremove: ${DEB_STAGE}/postrm
contents:
  - src: ${DEB_STAGE}/usr
    dst: /usr
    type: tree
  - dst: /etc/baton
    type: dir
    file_info: {mode: 0755}
  - dst: /etc/baton/keys
    type: dir
    file_info: {mode: 0700}
