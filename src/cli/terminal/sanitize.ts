/** Makes text and JSON safe for a terminal. */

import { escapeControls } from '../../core/base/redact.ts'

export { sanitizeDeep, sanitizeText } from '../../host/base/sanitize.ts'

/** Formats JSON with non-ASCII control characters escaped too. An indent of 0 produces a single line. */
export const jsonText = (value: unknown, indent = 2): string =>
  JSON.stringify(value, null, indent).split('\n').map(escapeControls).join('\n')
