#!/bin/bash
# Implements `os.slots: exec` (docs/operating-systems.md) with plain files. boot-loader.ts chooses the slot to boot.
# The two images and the boot loader's variables are these files:
#
#     <slot>/image, digest, version    a and b
#     default                          the slot that boots
#     once                             the slot that boots next time only
#     running                          the slot of this boot, as the boot loader says
#     fallback                         why the last trial boot failed: a reason, then the evidence
set -euo pipefail
cd /run/lab/disk/slots

input=$(cat)
# Parsing JSON with sed is sufficient, because digests, slots and paths contain no characters that JSON escapes.
field() { sed -n "s/.*\"$1\":\"\([^\"]*\)\".*/\1/p" <<<"$input"; }
quoted() { if [ -s "$1" ]; then printf '"%s"' "$(<"$1")"; else printf null; fi; }
write() {
  printf %s "$2" >"$1.new"
  sync "$1.new"
  mv "$1.new" "$1"
  sync "$(dirname "$1")"
}

slot_json() {
  local state=empty
  if [ -s "$1/image" ]; then state=good; fi
  printf '{"slot":"%s","digest":%s,"version":%s,"state":"%s","content":"%s/%s/image"}' \
    "$1" "$(quoted "$1/digest")" "$(quoted "$1/version")" "$state" "$PWD" "$1"
}

status() {
  local next=default once=false fallback=null
  if [ -s once ]; then next=once once=true; fi
  if [ -s fallback ]; then
    fallback=$(printf '{"reason":"%s","evidence":"%s"}' "$(head -n 1 fallback)" "$(tail -n +2 fallback)")
  fi
  printf '{"booted":{"slot":%s},"next":{"slot":%s,"once":%s},"slots":[%s,%s],"fallback":%s}\n' \
    "$(quoted running)" "$(quoted "$next")" "$once" "$(slot_json a)" "$(slot_json b)" "$fallback"
}

# Writes the image to the slot that is not running. Fails if that slot is the default boot slot.
stage() {
  local slot=a
  if [ "$(<running)" = a ]; then slot=b; fi
  if [ "$(<default)" = "$slot" ]; then
    echo "slot $slot is what boots: it is not written" >&2
    exit 75
  fi
  rm -f once "$slot/digest" "$slot/version"
  cp "$(field path)" "$slot/image.new"
  sync "$slot/image.new"
  mv "$slot/image.new" "$slot/image"
  if [ "$(sha256sum "$slot/image" | cut -d ' ' -f 1)" != "$(field digest)" ]; then
    echo "what was written into $slot is not the image" >&2
    exit 1
  fi
  write "$slot/version" "$(field version)"
  write "$slot/digest" "$(field digest)"
  printf '{"slot":"%s"}\n' "$slot"
}

case ${1-} in
  status) status ;;
  stage) stage ;;
  arm)
    rm -f fallback
    write once "$(field slot)"
    echo '{}'
    ;;
  confirm)
    write default "$(field slot)"
    echo '{}'
    ;;
  rollback)
    rm -f once
    write default "$(field from)"
    echo '{}'
    ;;
  *) exit 2 ;;
esac
