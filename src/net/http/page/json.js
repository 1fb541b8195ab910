// Pretty-prints JSON without converting its values, so that large numbers, escapes and repeated keys stay as they were sent.

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
/** Deeper levels are not indented further, which keeps the output linear in the input. */
const MAX_INDENT = 32;

/**
 * Indents a JSON object or array. Any other text is returned unchanged.
 * @param {string} text
 * @returns {string}
 */
export function prettyPrint(text) {
  try {
    if (typeof JSON.parse(text) !== 'object') return text;
  } catch {
    return text;
  }
  let depth = 0;
  const newline = () => '\n' + '  '.repeat(Math.min(depth, MAX_INDENT));
  const tokens = Array.from(text.matchAll(TOKENS), ([token]) => {
    switch (token) {
      case '{':
      case '[':
        depth += 1;
        return token + newline();
      case '}':
      case ']':
        depth -= 1;
        return newline() + token;
      case ',':
        return token + newline();
      case ':':
        return ': ';
      default:
        return token;
    }
  });
  return tokens.join('');
}
