/** Quotes text as a single POSIX shell word. */
export const shellQuoted = (text: string): string => `'${text.replaceAll("'", `'\\''`)}'`

/** Quotes text for a POSIX shell only if it contains special characters. */
export const shellQuotedIfNeeded = (text: string): string =>
  /^[\w./:=@%+,-]+$/.test(text) ? text : shellQuoted(text)
