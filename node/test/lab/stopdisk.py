"""Stops the file system on a lab disk without flushing it, as a power failure would.

Usage: stopdisk.py MOUNT IMAGE

The same ioctl would stop the host's own file system, so this program refuses unless MOUNT is on a loop device that is
backed by the file IMAGE.
"""
import fcntl
import os
import struct
import sys

LOOP_MAJOR = 7
LOOP_GET_STATUS64 = 0x4C05
LOOP_INFO64_BYTES = 232
FS_IOC_SHUTDOWN = 0x8004587D  # supported by ext4 and XFS
NO_LOG_FLUSH = 2


def open_disk(mount, image):
    """Returns a descriptor for the directory mount. Exits unless that descriptor's file system is stored in image."""
    fd = os.open(mount, os.O_RDONLY | os.O_DIRECTORY)
    device = os.fstat(fd).st_dev
    if os.major(device) != LOOP_MAJOR:
        sys.exit(f"{mount} is not on a loop device")
    # The descriptor keeps the file system mounted, so the device cannot be reassigned after this check.
    name = os.path.basename(os.readlink(f"/sys/dev/block/{LOOP_MAJOR}:{os.minor(device)}"))
    with open(f"/dev/{name}", "rb", buffering=0) as loop:
        if os.fstat(loop.fileno()).st_rdev != device:
            sys.exit(f"/dev/{name} is not the device of {mount}")
        backing = struct.unpack_from("QQ", fcntl.ioctl(loop, LOOP_GET_STATUS64, bytes(LOOP_INFO64_BYTES)))
    want = os.lstat(image)
    if backing != (want.st_dev, want.st_ino):
        sys.exit(f"{mount} is not backed by {image}")
    return fd


if __name__ == "__main__":
    fcntl.ioctl(open_disk(*sys.argv[1:]), FS_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
