/** Recognises the placeholders of Jinja (Ansible, cloud-init), Terraform, ERB and envsubst. */

/** Quotes and braces must be paired, so that a match in ordinary YAML hides no part of its structure. */
const PLACEHOLDER_BODY = String.raw`(?:[^"'{}\n]|"[^"\n]*"|'[^'\n]*'|\{[^{}\n]*\}){0,500}?`
const VALUE = String.raw`\{\{${PLACEHOLDER_BODY}\}\}|\$\{${PLACEHOLDER_BODY}\}|<%=${PLACEHOLDER_BODY}%>`
const STATEMENT = String.raw`\{%(?:${PLACEHOLDER_BODY}\n){0,20}?${PLACEHOLDER_BODY}%\}|%\{${PLACEHOLDER_BODY}\}|<%(?!=)${PLACEHOLDER_BODY}%>|(?<!\$)\{#[^#]*#\}`

export const PLACEHOLDER = new RegExp(`(${VALUE}|${STATEMENT})`, 'g')
export const STATEMENT_LINE = new RegExp(`^ *(?:(?:${STATEMENT}) *){1,4}$`, 'gm')
export const VALUE_LINE = new RegExp(`^ *(?:${VALUE}) *$`, 'gm')

export const hasPlaceholder = (text: string): boolean =>
  text.search(PLACEHOLDER) >= 0 || /\$[A-Z_]/.test(text)

/** How many more conditions and loops the text opens than it closes. */
export const countOpenStatements = (text: string): number =>
  [...text.matchAll(/(?:\{%|%\{)[-+~]?\s*(end)?(?:if|for)\b/g)].reduce(
    (sum, [, end]) => sum + (end ? -1 : 1),
    0,
  )

/** Replaces each character of every match, so that all offsets stay the same. */
export const maskMatches = (text: string, pattern: RegExp, filler: string): string =>
  text.replace(pattern, (match) => filler.repeat(match.length))
