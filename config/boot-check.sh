#!/bin/sh
# A check for openSUSE's health-checker and for greenboot (see docs/other-platforms.md). It fails if muster cannot run in
# a newly upgraded system, so that the machine falls back. If muster can run, it judges the new system itself.

# health-checker also calls its plugins to stop their services.
[ "${1-}" != stop ] || exit 0

# Pass unless an upgrade is unconfirmed. On other boots, a failed check would only take the machine out of service.
grep -qs '"armed": {' /var/lib/muster/os/slots.json || exit 0
# slots.json also lists an upgrade that has fallen back, so the machine's rollout step must still be under way.
grep -Eqs '"(staging|emptied)":\{' /var/lib/muster/os/rollout.json || exit 0

PATH=$PATH:/usr/local/bin:/opt/bin
systemctl is-enabled muster.service && muster version
