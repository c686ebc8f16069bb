/** Extracts values from pasted text, and explains common copy-and-paste mistakes. */

/** Removes blank lines and `#` comments, which users often keep in a file with a secret. */
export const withoutComments = (text: string): string =>
  text
    .split('\n')
    .filter((line) => !/^\s*(#|$)/.test(line))
    .join('\n')

/** Matches `NAME=`, `export NAME=`, `name: ` and quotes around a value, but not base64 padding. */
const ASSIGNMENT_AND_QUOTES =
  /^(?:(?:export\s+)?[A-Za-z_][\w.-]{0,39}\s*[=:]\s*(?=["'`]?[A-Za-z0-9]))?["'`]?|["'`]?[;,]?$/g

export const stripAssignmentAndQuotes = (line: string): string =>
  line.trim().replace(ASSIGNMENT_AND_QUOTES, '')

/** Matches a secret's assignment in an environment file, such as `WEBHOOK_KEY=…`. */
const SECRET_ASSIGNMENT = /^(?:export\s+)?[A-Z][A-Z0-9_]*(?:KEY|PASSWORD|PASS|SECRET|TOKEN)[A-Z0-9_]*=/

/** Extracts the secret from a file's text. Returns null if the text has several lines besides comments. */
export function extractSecret(text: string): string | null {
  // If the file has only comment lines, keep them, because a password may begin with #.
  const lines = (withoutComments(text) || text.trim()).split('\n')
  const [line = ''] = lines
  if (lines.length > 1) return null
  return SECRET_ASSIGNMENT.test(line.trim()) ? stripAssignmentAndQuotes(line) : line.trim()
}

/** Unicode characters that are invisible or easily mistaken for ASCII characters. */
const LOOKALIKES: readonly (readonly [characters: RegExp, description: string, expected: string])[] = [
  [/[\u00AD\u200B-\u200F\u2060\uFEFF]/, 'an invisible character', 'a space or nothing'],
  [/[\u2018-\u201F\u00AB\u00BB\u2032\u2033]/, 'a typographic quotation mark', 'a plain one'],
  [/[\u2010-\u2015\u2212]/, 'a typographic dash', 'one or two hyphens'],
  [/[\uFF01-\uFF5E]/, 'a full-width character', 'a plain one'],
]

const PASTE_MISTAKES: readonly (readonly [line: RegExp, hint: string])[] = [
  [/^PK[^\w\s]/, 'the file is an archive or an office document: save it as plain text'],
  [/^\{\\rtf/, 'the file is formatted text (RTF): save it as plain text'],
  [/^\s*<(!doctype|html|\?xml)\b/i, 'the file is a web page: download the file that the page shows'],
  [/^(<{7}|={7}|>{7})( |$)/, 'this line marks a merge conflict: keep one of the two versions'],
  [/[:-] +\{\{/, 'this is a template’s placeholder, which muster does not fill in: write the value itself'],
  [/^\s*(EOF$|cat .*<<)/, 'this line belongs to a shell command: remove it'],
  [/^(?!muster1|b3Rw)[A-Za-z0-9+/]{8,}={0,2}$/, 'this line continues the one above: join them'],
  [/^\s*[A-Za-z_][\w-]*:[^\s:/]/, 'a space is missing after the colon'],
  [/^\s*[A-Za-z_][\w-]*\s*=/, 'write a colon and a space instead of ='],
]

export const pasteMistakeHint = (line: string): string | null =>
  PASTE_MISTAKES.find(([pattern]) => pattern.test(line))?.[1] ?? null

export function lookalikeCharacterHint(line: string): string | null {
  for (const [characters, description, expected] of LOOKALIKES) {
    const [character] = characters.exec(line) ?? []
    if (character === undefined) continue
    const codePoint = (character.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, '0')
    return `this line contains ${description} (U+${codePoint}) instead of ${expected}: type it again`
  }
  return null
}

export const UNICODE_SPACE = /[\u00A0\u2000-\u200A\u202F\u205F\u3000]/g
export const CODE_FENCE = /^```[\w-]*[ \t]*$/gm

/** Matches a Unicode space in the indentation, after a list item's dash, or after a key's colon. */
const UNICODE_SPACE_IN_SYNTAX = new RegExp(
  `^[ -]*(?:\\w[\\w./-]*:)?(?:${UNICODE_SPACE.source}|[\\u200B\\uFEFF])`,
  'm',
)

export interface PasteArtifact {
  readonly offset: number
  readonly description: string
  readonly hint: string
}

export const unusualSpaceAt = (offset: number): PasteArtifact => ({
  offset,
  description: 'a no-break space or another unusual space',
  hint: 'YAML needs plain spaces: retype them, or download the file instead of copying it from a web page',
})

/** Finds a Markdown code fence or a Unicode space in YAML's syntax. Both usually come from copy and paste. */
export function findPasteArtifact(text: string): PasteArtifact | null {
  const fenceOffset = text.search(CODE_FENCE)
  if (fenceOffset >= 0) {
    const hint = 'delete the Markdown ``` lines, because they are not YAML'
    return { offset: fenceOffset, description: 'a code fence', hint }
  }

  const spaceOffset = text.search(UNICODE_SPACE_IN_SYNTAX)
  return spaceOffset < 0 ? null : unusualSpaceAt(spaceOffset)
}
