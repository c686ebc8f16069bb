/** Checks that comments and docs refer only to files and protocol rules that exist. */
import { globSync, readFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

/** The document that defines the numbered protocol rules. */
const PROTOCOL_DOC = 'docs/protocol.md'

export interface KnownReferences {
  /** Relative to the repository root. */
  readonly files: readonly string[]
  /** The headings of all docs, as link targets: `docs/protocol.md#words`. */
  readonly headings: ReadonlySet<string>
  readonly rules: ReadonlySet<number>
  /** Every identifier of the sources that is written like `countVotes` or `PRIORITIES`. */
  readonly names: ReadonlySet<string>
}

export interface DocPage {
  readonly path: string
  readonly text: string
}

/** Matches file names, except in dist and after the name of another project (`k0s: docs/nllb.md`). */
const FILE = /(?<![\w./*-])(?<!\w: )(?!dist\/)[\w./-]*\w\.(?:ts|mjs|md)\b/g
const RULES = /\brules?[\s*]+(\d+(?:(?:,|[\s*]+(?:and|to))[\s*]+\d+)*)/gi
const LINK = /\]\(([^)#:\s]*)(#[^)\s]+)?\)/g
/** Matches a path in backticks: either a repository path, or the suffix of a source file's path. */
const PATH = /`((?:src|test|sim|lab|scripts|docs|config|\.ci|\.github)\/[\w./-]*\w|\w[\w./-]*\.ts)\/?`/g
const NAME = /\b(?:[a-z]+[A-Z]\w*|[A-Z][A-Z_]{3,})\b/g
/** The docs whose identifiers are checked. Other docs mention keys and variables of other programs. */
const DEVELOPER_DOCS = [PROTOCOL_DOC, 'docs/developing.md', 'docs/architecture.md']
const HEADING = /^#+ (.+)$/gm

export function readKnown(root: string, sources: readonly SourceFile[]): KnownReferences {
  const files = ['*', '{src,test,sim,lab,scripts,docs,config,.ci,.github}/**/*'].flatMap((at) =>
    globSync(at, { cwd: root }),
  )
  const rules = readFileSync(join(root, PROTOCOL_DOC), 'utf8').matchAll(/^### Rule (\d+):/gm)
  const headings = readPages(root).flatMap(({ path, text }) =>
    [...text.matchAll(HEADING)].map(([, heading = '']) => `${path}#${anchorOf(heading)}`),
  )
  return {
    files,
    headings: new Set(headings),
    rules: new Set([...rules].map(([, number]) => Number(number))),
    // Skip the architecture tests, whose fixtures contain nonexistent names.
    names: new Set(
      sources.flatMap(({ path, text }) =>
        path.startsWith('test/architecture/') ? [] : (text.match(NAME) ?? []),
      ),
    ),
  }
}

/** Builds a heading's anchor as GitHub does: `## Old & new` becomes `#old--new`. */
const anchorOf = (heading: string): string =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-')

export const readPages = (root: string): DocPage[] =>
  ['*.md', '{test,lab}/README.md', '{docs,sim}/**/*.md']
    .flatMap((at) => globSync(at, { cwd: root }))
    .map((path) => ({ path, text: readFileSync(join(root, path), 'utf8') }))

/** A text may name a file by the end of its path, such as `changes/os.ts`. */
const isAmong = (files: readonly string[], name: string): boolean =>
  files.some((file) => file === name || file.endsWith(`/${name}`))

export function mentionErrors({ files, rules }: KnownReferences, source: SourceFile): RuleViolation[] {
  return source.comments.flatMap(({ start, value }) => [
    ...[...value.matchAll(FILE)]
      .filter(([name]) => !isAmong(files, name.replace(/^(\.\.?\/)+/, '')))
      .map(({ 0: name, index }) => violationAt(source, start + index, `this repository has no file ${name}`)),
    ...missingRules(rules, value).map(([rule, at]) => violationAt(source, start + at, noRule(rule))),
  ])
}

/** Finds broken links, paths, identifiers and rule numbers in a Markdown file. */
export function pageErrors(
  { files, headings, rules, names }: KnownReferences,
  { path, text }: DocPage,
): string[] {
  const links = [...text.matchAll(LINK)].map(([, file = '', anchor = '']) => ({
    file: file === '' ? path : posix.join(posix.dirname(path), file),
    anchor,
  }))
  const paths = [...text.matchAll(PATH)].map(([, name = '']) => name)
  const named = DEVELOPER_DOCS.includes(path)
    ? [...text.matchAll(/`(\w+)`/g)].flatMap(([, word = '']) => word.match(NAME) ?? [])
    : []
  return [
    ...[...paths.filter((name) => !isAmong(files, name)), ...named.filter((name) => !names.has(name))].map(
      (name) => `${path} names ${name}, which does not exist`,
    ),
    ...links
      .filter(({ file, anchor }) => !files.includes(file) || (anchor !== '' && !headings.has(file + anchor)))
      .map(({ file, anchor }) => `${path} links to ${file}${anchor}, which does not exist`),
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

const noRule = (rule: number): string => `${PROTOCOL_DOC} has no rule ${rule}`
