/** Splits a command line as a shell does. */
const WORD = /\s*((?:[^\s"'\\]|\\[\s\S]|"(?:[^"\\]|\\[\s\S])*"|'[^']*')+)\s*/y
const QUOTED = /\\([\s\S])|"((?:[^"\\]|\\[\s\S])*)"|'([^']*)'/g

/** Returns the unquoted words, or null if a quote is not closed. */
export function splitShellWords(text: string): string[] | null {
  const words: string[] = []
  const trimmed = text.trim()
  WORD.lastIndex = 0
  while (WORD.lastIndex < trimmed.length) {
    const [, word] = WORD.exec(trimmed) ?? []
    if (word === undefined) return null
    words.push(unquoteWord(word))
  }
  return words
}

const unquoteWord = (word: string): string =>
  word.replace(
    QUOTED,
    (_, escaped?: string, double?: string, single?: string) =>
      escaped ?? double?.replace(/\\([\s\S])/g, '$1') ?? single ?? '',
  )

/** Removes the quotes around a whole argument, or around the value in `--flag="value"`. */
export const withoutQuotes = (argument: string): string =>
  argument.replace(/^(--?[A-Za-z][A-Za-z0-9-]*=)?(["'])([^"']*)\2$/, '$1$3')
