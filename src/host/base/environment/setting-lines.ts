/**
 * Decides which lines of an environment file muster reads. The install script applies the same patterns in Perl, inside
 * single quotes, so they write that character as \x27.
 */
import { OUTBOUND_NAMES } from '../outbound/settings.ts'

export const COMMENT = /^\s*;.*|(?:^|\s)#.*/

const CA_NAMES = OUTBOUND_NAMES.filter((name) => !/_proxy$/i.test(name)).join('|')
/** Matches an assignment to a variable that is about neither proxies nor CAs. */
export const UNRELATED_ASSIGNMENT = new RegExp(
  String.raw`^\s*(?:export\s+)?(?!\w+_proxy|${CA_NAMES})\w+\s*=`,
  'i',
)

/** A `$` inside a password is just a character, unless it looks like `${name}`, `$(command)` or a whole `$NAME`. */
const VARIABLE_REFERENCE = String.raw`\$[^\@]*$|\$[{(]|[:\/]\$[A-Z_]+[:\@]`
/** The readers of these files disagree about `\` and `#`, and none expands variables. */
const NO_SPECIAL_CHARACTER = String.raw`(?!.*(?:[\\#]|${VARIABLE_REFERENCE}))`
const QUOTED_VALUE = String.raw`"([^"]*)"|\x27([^\x27]*)\x27`
/** An unquoted value begins with neither an open nor a typographic quote, and has no second assignment in it. */
const UNQUOTED_VALUE = String.raw`(?!\s*["\x27\x60]|\s*[^\0-~]|.*\s\w+=)(.*?)`

/** Matches a line without its comment that `util.parseEnv` reads completely. The last capture is the value. */
export const PLAIN_ASSIGNMENT = new RegExp(
  String.raw`^\s*(?:export\s+)?(\w+)\s*=${NO_SPECIAL_CHARACTER}\s*(?:${QUOTED_VALUE}|${UNQUOTED_VALUE})\s*$`,
)

/** Matches a proxy variable with a value in any syntax, such as `https_proxy: URL` or `setenv https_proxy URL`. */
export const PROXY_MENTION = /(?<!\w)((?:https?|all)_proxy)(?:\s*[=:]|\s+\S*[.:])/gi
