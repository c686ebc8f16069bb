#!/bin/sh
# This fake does nothing. The only service that starts at boot is muster, which the Kairos provider starts.
