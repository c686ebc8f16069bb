/** Validates the installer image of a system that reports only its version number, such as Talos or RancherOS. */
import { SlotError } from '../slot-engine.ts'

const VERSION_TAG = /:(v?\d[\w.+-]*)(@sha256:[0-9a-f]{64})?$/

export interface TaggedImage {
  readonly image: string
  readonly tag: string
}

/**
 * Returns the image and the version that its tag names.
 * @throws SlotError if that version is running, because a fallback would then look the same as a successful upgrade
 */
export function requireTaggedImage(
  ref: string | null,
  runningVersion: string,
  tool: string,
  example: string,
): TaggedImage {
  const tag = VERSION_TAG.exec(ref ?? '')?.[1]
  if (ref === null || tag === undefined) {
    throw new SlotError(
      'MUSTER_E_SLOT_UNSUPPORTED',
      `${tool} requires a tagged installer image for an upgrade`,
      `for example: ${example}`,
    )
  }

  if (tag === runningVersion) {
    throw new SlotError(
      'MUSTER_E_SLOT_UNSUPPORTED',
      `this machine already runs ${tag}, and muster cannot tell two images of one version apart, so it installed nothing`,
      `upgrade to another version, or change the image with ${tool} itself`,
    )
  }

  return { image: ref, tag }
}
