/** Comments and pages refer only to files of this repository and rules of the protocol that exist. */
import { globSync, readFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

/** Says what each rule is. */
const RULEBOOK = 'docs/protocol.md'

export interface KnownReferences {
  /** Below the root. */
  readonly files: readonly string[]
  /** Of all pages, as links name them: `docs/protocol.md#words`. */
  readonly headings: ReadonlySet<string>
  readonly rules: ReadonlySet<number>
  /** Every identifier of the sources that is written like `countVotes` or `PRIORITIES`. */
  readonly names: ReadonlySet<string>
}

export interface DocPage {
  readonly path: string
  readonly text: string
}

/** Without other projects' files, which bear their name (`k0s: docs/nllb.md`), and without dist. */
const FILE = /(?<![\w./*-])(?<!\w: )(?!dist\/)[\w./-]*\w\.(?:ts|mjs|md)\b/g
const RULES = /\brules?[\s*]+(\d+(?:(?:,|[\s*]+(?:and|to))[\s*]+\d+)*)/gi
const LINK = /\]\(([^)#:\s]*)(#[^)\s]+)?\)/g
/** In backticks: below a folder of this repository, or a source file by the end of its path. */
const PATH = /`((?:src|test|sim|lab|scripts|docs|config|\.ci|\.github)\/[\w./-]*\w|\w[\w./-]*\.ts)\/?`/g
const NAME = /\b(?:[a-z]+[A-Z]\w*|[A-Z][A-Z_]{3,})\b/g
/** The other pages name keys and variables of other programs. */
const ABOUT_THE_SOURCES = [RULEBOOK, 'docs/developing.md', 'docs/architecture.md']
const HEADING = /^#+ (.+)$/gm

export function readKnown(root: string, sources: readonly SourceFile[]): KnownReferences {
  const files = ['*', '{src,test,sim,lab,scripts,docs,config,.ci,.github}/**/*'].flatMap((at) =>
    globSync(at, { cwd: root }),
  )
  const rows = readFileSync(join(root, RULEBOOK), 'utf8').matchAll(/^\| (\d+) \|/gm)
  const headings = readPages(root).flatMap(({ path, text }) =>
    [...text.matchAll(HEADING)].map(([, heading = '']) => `${path}#${anchorOf(heading)}`),
  )
  return {
    files,
    headings: new Set(headings),
    rules: new Set([...rows].map(([, number]) => Number(number))),
    // Without the tests, which plant names that are not there.
    names: new Set(
      sources.flatMap(({ path, text }) =>
        path.startsWith('test/architecture/') ? [] : (text.match(NAME) ?? []),
      ),
    ),
  }
}

/** As GitHub makes it: `## Old & new` becomes `#old--new`. */
const anchorOf = (heading: string): string =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-')

export const readPages = (root: string): DocPage[] =>
  ['*.md', 'test/README.md', '{docs,sim}/**/*.md']
    .flatMap((at) => globSync(at, { cwd: root }))
    .map((path) => ({ path, text: readFileSync(join(root, path), 'utf8') }))

/** A text may name a file by the end of its path, such as `changes/os.ts`. */
const isAmong = (files: readonly string[], name: string): boolean =>
  files.some((file) => file === name || file.endsWith(`/${name}`))

export function mentionErrors({ files, rules }: KnownReferences, source: SourceFile): RuleViolation[] {
  return source.comments.flatMap(({ start, value }) => [
    ...[...value.matchAll(FILE)]
      .filter(([name]) => !isAmong(files, name.replace(/^(\.\.?\/)+/, '')))
      .map(({ 0: name, index }) =>
        violationAt(source, start + index, `no file of this repository is ${name}`),
      ),
    ...missingRules(rules, value).map(([rule, at]) => violationAt(source, start + at, noRule(rule))),
  ])
}

/** A page's links lead somewhere, too. */
export function pageErrors(
  { files, headings, rules, names }: KnownReferences,
  { path, text }: DocPage,
): string[] {
  const links = [...text.matchAll(LINK)].map(([, file = '', anchor = '']) => ({
    file: file === '' ? path : posix.join(posix.dirname(path), file),
    anchor,
  }))
  const paths = [...text.matchAll(PATH)].map(([, name = '']) => name)
  const named = ABOUT_THE_SOURCES.includes(path)
    ? [...text.matchAll(/`(\w+)`/g)].flatMap(([, word = '']) => word.match(NAME) ?? [])
    : []
  return [
    ...[...paths.filter((name) => !isAmong(files, name)), ...named.filter((name) => !names.has(name))].map(
      (name) => `${path} names ${name}, which is not there`,
    ),
    ...links
      .filter(({ file, anchor }) => !files.includes(file) || (anchor !== '' && !headings.has(file + anchor)))
      .map(({ file, anchor }) => `${path} links to ${file}${anchor}, which is not there`),
    ...missingRules(rules, text).map(([rule]) => `${path}: ${noRule(rule)}`),
  ]
}

const missingRules = (rules: ReadonlySet<number>, text: string): [rule: number, at: number][] =>
  [...text.matchAll(RULES)].flatMap(({ 1: numbers = '', index }) =>
    (numbers.match(/\d+/g) ?? [])
      .map(Number)
      .filter((rule) => !rules.has(rule))
      .map((rule): [number, number] => [rule, index]),
  )

const noRule = (rule: number): string => `${RULEBOOK} has no rule ${rule}`
