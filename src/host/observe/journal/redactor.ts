/** Redacts known secrets, and text that looks like a secret, from output that leaves this machine. */
import { mapTexts, REDACTED, redactSecrets } from '../../../core/base/redact.ts'

/** The minimum length of a secret to redact. Shorter strings would match ordinary text by chance. */
const KNOWN_MIN = 8

const KEY_BEGINS = /-----BEGIN [A-Z0-9 ]*PRIVATE KEY-----(?![\s\S]*-----END)/
const KEY_ENDS = /-----END [A-Z0-9 ]*PRIVATE KEY-----/
/** The maximum number of lines redacted after a PEM private key header. An 8,192-bit key has about 100 lines. */
const KEY_LINES_MAX = 128

export class Redactor {
  readonly #known: readonly string[]
  /** For each log stream, the maximum number of lines that remain to be redacted after a private key header. */
  readonly #keys = new Map<string, number>()

  /** @param known the secrets to redact, each listed in every form that may appear in a log, such as base64 */
  constructor(known: Iterable<string>) {
    const long = [...new Set(known)].filter((text) => text.length >= KNOWN_MIN)
    // Replace the longest secrets first. Once a substring is redacted, the longer secret would no longer match.
    this.#known = long.sort((a, b) => b.length - a.length)
  }

  /** Replaces the known secrets in the text, then calls `byShape` to redact anything else that looks like a secret. */
  redact(text: string, byShape = redactSecrets): string {
    let shown = text
    for (const secret of this.#known) if (shown.includes(secret)) shown = shown.replaceAll(secret, REDACTED)
    return byShape(shown)
  }

  redactLine(stream: string, text: string): string {
    const left = this.#keys.get(stream) ?? 0
    if (KEY_BEGINS.test(text)) {
      this.#keys.set(stream, KEY_LINES_MAX)
    } else if (left > 0) {
      this.#keys.set(stream, KEY_ENDS.test(text) ? 0 : left - 1)
      return REDACTED
    }
    return this.redact(text)
  }

  redactAll<T>(value: T): T {
    return mapTexts(value, (text) => this.redact(text))
  }
}
