/** Tells whether this machine's downloads are advancing, which keeps a rollout from counting as stalled. */
import { pollEvery } from '../base/shared-timer.ts'
import type { Content } from './content.ts'

const SAMPLE_INTERVAL_MS = 30_000

/** Calls `onChange` when downloads begin or cease to advance. Returns a function that stops watching. */
export function watchDownloadActivity(
  content: Pick<Content, 'activeDownloads'>,
  onChange: (isAdvancing: boolean) => void,
): () => void {
  /** The most bytes that each download has had. One that keeps starting over does not advance. */
  let furthest = new Map<string, number>()
  let wasAdvancing = false

  return pollEvery(SAMPLE_INTERVAL_MS, () => {
    const previous = furthest
    furthest = new Map(
      content
        .activeDownloads()
        .map(({ artefact: { sha256 }, progress }) => [
          sha256,
          Math.max(progress.bytes, previous.get(sha256) ?? 0),
        ]),
    )

    const isAdvancing = [...furthest].some(([sha256, bytes]) => bytes > (previous.get(sha256) ?? 0))
    if (isAdvancing !== wasAdvancing) onChange(isAdvancing)
    wasAdvancing = isAdvancing
  })
}
