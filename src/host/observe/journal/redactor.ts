/** Redacts known secrets, and text that looks like a secret, from output that leaves this machine. */
import { mapTexts, REDACTED, redactSecrets } from '../../../core/base/redact.ts'

/** The minimum length of a secret to redact. Shorter strings would match ordinary text by chance. */
const SECRET_LENGTH_MIN = 8

const PRIVATE_KEY_HEADER = /-----BEGIN [A-Z0-9 ]*PRIVATE KEY-----(?![\s\S]*-----END)/
const PRIVATE_KEY_FOOTER = /-----END [A-Z0-9 ]*PRIVATE KEY-----/
/** The maximum number of lines redacted after a PEM private key header. An 8,192-bit key has about 100 lines. */
const KEY_LINES_MAX = 128

export class Redactor {
  readonly #secrets: readonly string[]
  /** For each log stream, the maximum number of lines that remain to be redacted after a private key header. */
  readonly #remainingKeyLines = new Map<string, number>()

  /** @param secrets the secrets to redact, each listed in every form that may appear in a log, such as base64 */
  constructor(secrets: Iterable<string>) {
    const longEnough = [...new Set(secrets)].filter((text) => text.length >= SECRET_LENGTH_MIN)
    // Replace the longest secrets first. Once a substring is redacted, the longer secret would no longer match.
    this.#secrets = longEnough.sort((a, b) => b.length - a.length)
  }

  /** Replaces the known secrets in the text, then calls `byShape` to redact anything else that looks like a secret. */
  redact(text: string, byShape = redactSecrets): string {
    let redacted = text
    for (const secret of this.#secrets) {
      if (redacted.includes(secret)) redacted = redacted.replaceAll(secret, REDACTED)
    }
    return byShape(redacted)
  }

  /** Redacts one line of a log. Lines between a PEM private key's header and its footer are redacted entirely. */
  redactLine(stream: string, text: string): string {
    const remainingLines = this.#remainingKeyLines.get(stream) ?? 0
    if (PRIVATE_KEY_HEADER.test(text)) {
      this.#remainingKeyLines.set(stream, KEY_LINES_MAX)
    } else if (remainingLines > 0) {
      this.#remainingKeyLines.set(stream, PRIVATE_KEY_FOOTER.test(text) ? 0 : remainingLines - 1)
      return REDACTED
    }
    return this.redact(text)
  }

  redactAll<T>(value: T): T {
    return mapTexts(value, (text) => this.redact(text))
  }
}
