/** Implements `muster config check`. */

import { statSync } from 'node:fs'
import type { Command } from 'commander'
import { type ConfigIssue, formatIssueLine, NO_LOCATION } from '../../config/config-error.ts'
import { readDiskConfig } from '../../config/image/disk-config.ts'
import { readSystemRecipe } from '../../config/image/system-recipe.ts'
import { KNOWN_BLOCKS } from '../../config/kairos/kairos.ts'
import { appliesCloudConfig } from '../../config/machine/at-boot.ts'
import { OEM_CLOUD_CONFIG_PATH } from '../../config/machine/embedded-settings.ts'
import { validateWithImageTools } from '../../config/machine/image-validators.ts'
import { readMachineFile, reviewMachineConfig } from '../../config/machine/machine-config.ts'
import type { NodeConfig } from '../../config/node-config.ts'
import { withDecryption } from '../../config/reading/decrypting.ts'
import { ConfigDocument } from '../../config/reading/document.ts'
import { ConfigError, readClusterFiles, readConfig, refuseWeakToken } from '../../config.ts'
import { type ReportedProblem, severityOf, withSeverity } from '../../core/base/problem.ts'
import { reportCheck } from '../../host/observe/preflight/checks.ts'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { sanitizeDeep, sanitizeText } from '../terminal/sanitize.ts'

const HELP = `
On an image from \`muster image build\`, running this command without a file also checks the other keys of
/oem/90_custom.yaml, such as \`network:\`.

As root, the command also checks this machine's k3s files, /etc/rancher/k3s/config.yaml and config.yaml.d. If you pass
files, which may be meant for another machine, a conflict with those k3s files is only a warning.

If you pass a cloud-config, the command also lists errors that \`muster image build\` would report ("imageFaults"), and
parts that only a build can check ("notChecked"). Neither affects the exit code, because the file may be meant for
another operating system.

Exit codes: 0 valid, 2 invalid. JSON output: {"ok": true, "sources", "warnings"}, or {"error": {…}, "faults": [{"file",
"line", "key", "message", "hint"}]}.

Examples:
  muster config check
  muster config check /oem/90_custom.yaml /etc/muster/extra.yaml`

export function addConfigCheck(config: Command, context: Context): void {
  withJson(config.command('check'))
    .summary('check configuration files')
    .description(
      'Reads the configuration as `muster up` does, and lists every error with file, line and key.',
    )
    .argument('[file...]', 'files to read (default: $MUSTER_CONFIG, else the files that `muster up` reads)')
    .addHelpText('after', HELP)
    .action((files: string[], options: JsonOption) => checkConfig(files, options, context))
}

/** Validates this machine's cloud-config as the next boot would. Throws on errors, and returns the warnings. */
async function checkLocalCloudConfig(): Promise<string[]> {
  const errors: ConfigIssue[] = []
  readMachineFile(`/${OEM_CLOUD_CONFIG_PATH}`, errors)
  const document = ConfigDocument.read(`/${OEM_CLOUD_CONFIG_PATH}`, [])
  const review = document && (await validateWithImageTools(reviewMachineConfig(document), '/'))
  errors.push(...(review?.errors ?? []))

  if (errors.length > 0) throw new ConfigError(errors)
  return review?.warnings.map(formatIssueLine) ?? []
}

/** Checks this machine's k3s files. Throws on errors if `isLocal` is set, and otherwise returns them as warnings. */
async function checkK3sFiles(config: NodeConfig, isLocal: boolean): Promise<ReportedProblem[]> {
  const { cluster, serverPreference } = config.settings
  const mayServe = serverPreference !== 'never'
  const { problems } = await reportCheck('settings', { ...config, cluster, mayServe })

  const errors = isLocal ? problems.filter((problem) => severityOf(problem) === 'error') : []
  if (errors.length > 0)
    throw new ConfigError(errors.map(({ message, hint }) => ({ ...NO_LOCATION, message, hint })))
  return problems.map((problem) => ({ ...problem, severity: 'warning' }))
}

/** Skips pipes and other special files, which can be read only once. */
const readRegularDocument = (file: string): ConfigDocument | null =>
  statSync(file, { throwIfNoEntry: false })?.isFile() ? ConfigDocument.read(file, []) : null

function hasMachineSettings(file: string): boolean {
  const document = readRegularDocument(file)
  return document?.isCloudConfig === true && document.topKeys().some((key) => !KNOWN_BLOCKS.includes(key))
}

function imageBuildErrors(file: string, isSingleMachine: boolean): readonly ConfigIssue[] {
  try {
    readSystemRecipe(file)
    return readDiskConfig(file, isSingleMachine, {}).machineErrors
  } catch (error) {
    if (error instanceof ConfigError) return error.faults
    throw error
  }
}

const BUILD_ONLY_CHECKS =
  'its packages, and validation by netplan and cloud-init; only `muster image build` checks these'

const NO_TOKEN_WARNING = {
  code: 'config.ignored',
  message: 'there is no token, so these settings are valid only for `muster config apply`',
  hint: 'to start a machine with them, add a token from `muster token new`',
} as const

/** Reads a machine's configuration, or cluster settings without a token. A cloud-config always needs a token. */
function readAnyConfig(files: readonly string[], env: Context['io']['env']) {
  try {
    const config = readConfig({ files, env, flags: {} })
    refuseWeakToken(config)
    return config
  } catch (error) {
    const { token, advice } = withDecryption(env, () => {
      // Retry as cluster settings only if every file is a regular file, and none is a cloud-config.
      if (files.length === 0 || files.some((file) => readRegularDocument(file)?.isCloudConfig !== false)) {
        throw error
      }
      return readClusterFiles(files, env)
    }).result
    if (token !== null) throw error
    return { sources: files, warnings: [NO_TOKEN_WARNING, ...advice], settings: null }
  }
}

async function checkConfig(
  files: readonly string[],
  { json }: JsonOption,
  { io, terminal, print, printJson }: Context,
): Promise<void> {
  const config = readAnyConfig(files, io.env)
  const { sources, settings } = config
  const checksK3sFiles = config.settings !== null && process.getuid?.() === 0
  const problems = [
    ...config.warnings,
    ...(checksK3sFiles ? await checkK3sFiles(config, files.length === 0) : []),
  ]
  const warnings = problems.map((problem) => withSeverity(problem))
  const imageConfigFiles = files.filter(hasMachineSettings)
  const imageErrors = imageConfigFiles.flatMap((file) => imageBuildErrors(file, settings?.expect === 1))
  const notChecked =
    files.length === 0 && appliesCloudConfig('/')
      ? await checkLocalCloudConfig()
      : imageConfigFiles.map((file) => `${file}: ${BUILD_ONLY_CHECKS}`)

  if (json) {
    printJson({
      ok: true,
      sources,
      warnings,
      ...(imageErrors.length > 0 && { imageFaults: imageErrors }),
      ...(notChecked.length > 0 && { notChecked }),
    })
    return
  }

  print(`${terminal.good('ok')}: ${sources.length === 0 ? 'no files' : sources.map(sanitizeText).join(', ')}`)
  for (const { severity, message, hint } of sanitizeDeep(warnings)) {
    print(`${terminal.warn(`${severity}:`)} ${message}\n  hint: ${hint}`)
  }

  if (imageErrors.length > 0) print(`${terminal.warn('note:')} \`muster image build\` would refuse the file:`)
  for (const issue of imageErrors) print(sanitizeText(`  ${formatIssueLine(issue)}`))
  for (const uncheckedPart of notChecked) print(sanitizeText(`not checked: ${uncheckedPart}`))
}
