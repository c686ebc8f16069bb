#!/bin/sh
# Like a real `reboot`, this returns shortly before the machine goes down.
{ sleep 1; sync; busybox reboot -f; } >/dev/null 2>&1 </dev/null &
