/** Reads the URL of an external k3s datastore. The URL contains a password, so messages never quote it. */

import type { HostProblem } from '../../core/base/problem.ts'
import { Secret } from '../../core/base/secret.ts'
import type { FileValue } from '../../host/base/files/read.ts'
import { type ConfigLocation, formatLocation } from '../config-error.ts'
import type { ParsedKairosConfig } from '../kairos/kairos-blocks.ts'
import type { MergedConfig } from '../merging/merged-config.ts'
import { readConfigFile, resolveRelativeToFile } from '../reading/config-files.ts'
import type { ConfigDocument } from '../reading/document.ts'
import { stripAssignmentAndQuotes, withoutComments } from '../reading/pasted-text.ts'
import { readableSecretWarning } from '../reading/secrecy.ts'
import { externalDbError } from './addresses.ts'
import type { FileFindings, FileInputs } from './optional-files.ts'

const URL_FILE_BYTES_MAX = 4_096

export interface ExternalDbInputs extends FileInputs {
  readonly kairos: ParsedKairosConfig
}

export function readExternalDb({
  muster,
  kairos,
  errors,
  optionalFiles,
}: ExternalDbInputs): FileValue<Secret<string>> | null {
  const { external_db: inlineUrl, external_db_file: urlFile } = muster.values.distribution ?? {}
  const location = muster.locationOf('distribution.external_db_file')
  if (inlineUrl !== undefined && urlFile !== undefined) {
    const inlineLocation = formatLocation(muster.locationOf('distribution.external_db'))
    errors.push({
      ...location,
      message: `this key names a file with the database URL, but a URL is also set in ${inlineLocation}`,
      hint: 'set either the URL or the file, not both',
    })
    return null
  }

  if (urlFile !== undefined) {
    return optionalFiles.add('to start k3s as a server', (findings) =>
      readUrlFile(urlFile, location, findings),
    )
  }
  const url = inlineUrl ?? kairos.draft.k3s.externalDb
  return url === null ? null : { current: new Secret(url) }
}

function readUrlFile(
  urlFile: string,
  location: ConfigLocation,
  { errors, warnings }: FileFindings,
): Secret<string> | null {
  const file = resolveRelativeToFile(location.file, urlFile)
  const source = readConfigFile(file, false, errors, location, URL_FILE_BYTES_MAX)
  if (source === null) return null

  const [line = ''] = withoutComments(source.text).split('\n')
  const url = stripAssignmentAndQuotes(line)
  const message = url === '' ? 'does not contain the URL of a datastore' : externalDbError(url)
  if (message !== null) {
    const hint = 'write the URL in the format of the k3s flag --datastore-endpoint'
    errors.push({ file, line: null, key: null, message, hint })
    return null
  }

  if (source.isWorldReadable) warnings.push(worldReadableWarning(file))
  return new Secret(url)
}

export function publicDatabaseWarnings(
  documents: readonly ConfigDocument[],
  muster: MergedConfig,
  kairos: ParsedKairosConfig,
): HostProblem[] {
  const secretFiles = [
    muster.locationOf('distribution.external_db').file,
    kairos.locationOf(kairos.draft.k3s.externalDbKey).file,
  ]
  return documents
    .filter(({ file, isPublic }) => isPublic && secretFiles.includes(file))
    .map(({ file }) => worldReadableWarning(file))
}

const worldReadableWarning = (file: string): HostProblem =>
  readableSecretWarning(file, 'the password of the datastore')
