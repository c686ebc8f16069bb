/**
 * Gives a failure policy to each HelmChart and HelmChartConfig that has none. k3s' default is `reinstall`, which
 * uninstalls a release with its claims after a failed upgrade. A HelmChartConfig gets that default too, and then
 * overrides the policy of its HelmChart.
 */
import { isRecord } from '../../host/base/files/json.ts'
import { decodeText } from '../../host/base/files/text-encoding.ts'
import { editDocuments, insertField, storedDocuments } from './kubernetes-yaml.ts'
import { valueAtPath } from './object-checks.ts'
import { expandListItems } from './read-manifest.ts'

const HELM_GROUP = 'helm.cattle.io'

function lacksPolicy(object: unknown): boolean {
  const spec = valueAtPath(object, 'spec')
  return valueAtPath(object, 'apiVersion') === `${HELM_GROUP}/v1` && isRecord(spec) && !spec.failurePolicy
}

/** Parses only documents that name the API group, because parsing a large manifest would block the daemon. */
const needsPolicy = (document: string): boolean =>
  document.includes(HELM_GROUP) &&
  storedDocuments(document).some(
    (parsed) => 'value' in parsed && expandListItems(parsed.value).some(lacksPolicy),
  )

/**
 * Returns the manifest's text with the policy. `impossible` means that the YAML cannot be edited in place, as when
 * `spec` is an alias.
 */
export function withFailurePolicy(
  bytes: Uint8Array,
  policy: string,
): { text: string } | 'unchanged' | 'impossible' {
  let outcome = 'unchanged' as 'unchanged' | 'edited' | 'impossible'

  const text = editDocuments(decodeText(bytes).text ?? '', (document) => {
    if (outcome === 'impossible' || !needsPolicy(document)) return document
    const edited = insertField(document, ['spec', 'failurePolicy'], policy, lacksPolicy)
    const isValid = storedDocuments(edited).every((parsed) => 'value' in parsed)
    outcome = isValid && !needsPolicy(edited) ? 'edited' : 'impossible'
    return edited
  })

  return outcome === 'edited' ? { text } : outcome
}
