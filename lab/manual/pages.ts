/** Extracts commands and files from the README and the manual, so that tests run the documented text. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '../..')

export interface DocCommand {
  /** The path relative to the repository's root. */
  readonly page: string
  /** The command without its comment. It may have several lines. */
  readonly text: string
  readonly place: 'block' | 'table' | 'prose'
  /** The line number of the command, or of the start of its code block. */
  readonly line: number
}

const BLOCK = /^( *)```(\w*)\n([\s\S]*?)^\1```$/gm
/** Matches inline code, and any sibling subcommands after it: `muster node list`, `remove`. */
const SPAN = /`([^`]+)`((?:, `[a-z]+`)*)/g
const GROUP = /^muster (?:\w+ (?=[a-z]+(?: |$)))?/
/** Matches a line that continues a command: an indented line, or the end of a loop. */
const CONTINUATION = /^(\s|done\b)/

export const allPages = (): string[] => ['README.md', ...globSync('docs/*.md', { cwd: ROOT }).sort()]

const read = (page: string): string => readFileSync(join(ROOT, page), 'utf8')

/** Lists the commands in code blocks, the `muster` commands in tables, and all inline code in prose. */
export function commandsIn(page: string, markdown = read(page)): DocCommand[] {
  const lineOf = (offset: number): number => markdown.slice(0, offset).split('\n').length
  const inBlocks = blocksIn(markdown).flatMap(({ language, text, offset }) =>
    typedIn(language, text).map((typed) => ({ text: typed, place: 'block' as const, line: lineOf(offset) })),
  )
  const outside = markdown.replace(BLOCK, (block) => block.replace(/./g, ' '))
  const inText = [...outside.matchAll(SPAN)].flatMap(({ 1: span = '', 2: others = '', index }) => {
    const first = span.replace(/\s+/g, ' ')
    const isTable = /^ *\|/.test(outside.slice(outside.lastIndexOf('\n', index) + 1, index))
    if (isTable && !/^(sudo )?muster /.test(first)) return []
    const group = GROUP.exec(first)?.[0] ?? ''
    const siblings = (others.match(/[a-z]+/g) ?? []).map((subcommand) => `${group}${subcommand}`)
    const place = isTable ? ('table' as const) : ('prose' as const)
    return [first, ...siblings].map((text) => ({ text, place, line: lineOf(index) }))
  })
  return [...inBlocks, ...inText].map((found) => ({ page, ...found }))
}

function blocksIn(markdown: string): { language: string; text: string; offset: number }[] {
  return [...markdown.matchAll(BLOCK)].map(({ 1: indent = '', 2: language = '', 3: text = '', index }) => ({
    language,
    text: text.replace(new RegExp(`^${indent}`, 'gm'), ''),
    offset: index,
  }))
}

/**
 * Extracts the commands of a code block: all lines of `sh` and `cron` blocks, and otherwise lines with a `$` prompt.
 */
function typedIn(language: string, text: string): string[] {
  const lines = text.split('\n').map((line) => line.replace(/(^|\s+)#( .*)?$/, ''))
  if (!['sh', 'cron'].includes(language)) return lines.flatMap((line) => /^\$ (.+)/.exec(line)?.[1] ?? [])
  const commands: string[] = []
  for (const line of lines.filter((each) => each !== ''))
    commands.push(CONTINUATION.test(line) ? `${commands.pop()}\n${line}` : line)
  return commands
}

/** Finds a command by its exact text or by a unique prefix. @throws if there is no single match */
export function command(page: string, beginning: string): DocCommand {
  const all = commandsIn(page).filter(({ text }) => text.startsWith(beginning))
  const exact = all.find(({ text }) => text === beginning)
  const texts = new Set(all.map(({ text }) => text))
  const found = exact ?? (texts.size === 1 ? all[0] : undefined)
  if (found !== undefined) return found
  throw new Error(`${page} has ${texts.size} commands that begin with "${beginning}", and a test wants one`)
}

/** Returns the whole code block around a command, so that tests also run lines that are added later. */
export function block(page: string, beginning: string): DocCommand[] {
  const { line, place } = command(page, beginning)
  if (place !== 'block')
    throw new Error(`"${beginning}" is in no code block of ${page}, where a test wants it`)
  return commandsIn(page).filter((each) => each.place === 'block' && each.line === line)
}

/** Returns the page's first block in that language that contains the text. Throws if there is none. */
export function shownFile(page: string, words: string, kind = 'yaml'): string {
  const found = blocksIn(read(page)).find(({ language, text }) => language === kind && text.includes(words))
  if (found === undefined) throw new Error(`${page} shows no file with "${words}", and a test wants one`)
  return found.text
}

/** Returns the example output that the page shows for a command. */
export function shownOutput({ page, text }: DocCommand): string {
  const prompt = `$ ${text}\n`
  const found = blocksIn(read(page)).find((each) => each.text.startsWith(prompt))
  if (found === undefined) throw new Error(`${page} shows no output of "${text}", and a test wants it`)
  return found.text.slice(prompt.length).trim()
}

/** Puts values in the place of placeholders. @throws if the text lacks one of them */
export function fillPlaceholders(text: string, values: Readonly<Record<string, string>>): string {
  return Object.entries(values).reduce((before, [placeholder, value]) => {
    if (!before.includes(placeholder)) throw new Error(`there is no ${placeholder} in: ${text}`)
    return before.replace(placeholder, () => value)
  }, text)
}
