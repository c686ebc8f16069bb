/** Checks that the daemon code of features takes the time and the members from its FeatureContext. */
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

/** Code in cli/ and import/ runs outside the daemon, and purity.ts covers core/. */
export const DAEMON_CODE = /^src\/features\/[\w-]+\/(?!cli\/|core\/|import\/)/

const RULES = [
  {
    pattern: /\b(?:Date|performance)\.now\b|\bnew Date\(\)/g,
    message: 'a feature reads the time from context.clock',
  },
  {
    pattern: /\bstatus(?:\(\))?\??\.nodes\b|\bnodes\b[\w\s,]*\}(?: = [\w.#]*status\b|: StatusDocument)/g,
    // The dashboard displays the status document itself. App readiness needs each machine's serving checks, which only
    // the status document has.
    except: /^src\/features\/(?:dashboard\/|apps\/readiness\.ts$)/,
    message: 'a feature reads the members from context.members()',
  },
]

export const featureErrors = (source: SourceFile): RuleViolation[] =>
  RULES.filter(({ except }) => DAEMON_CODE.test(source.path) && !except?.test(source.path)).flatMap(
    ({ pattern, message }) =>
      [...source.text.matchAll(pattern)].map(({ index }) => violationAt(source, index, message)),
  )
