#!/bin/sh
# mount-slot.sh finds the root file system, so dracut must not wait for the device in `root=`.
rootok=1
