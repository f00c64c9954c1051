// Readers for the text of list fields, for the pickers and the job file.

export const lines = (text) => text.split("\n").filter((line) => line.trim());

/** Split at commas outside double quotes. Entries keep their quotes. */
export const entries = (text) => (text.match(/(?:"(?:\\.|[^"\\])*"|[^,\n])+/g) ?? []).map((it) => it.trim()).filter(Boolean);

export function unquote(text) {
  const inner = text.trim();
  if (/^'[^']*'$/.test(inner)) return inner.slice(1, -1);
  try {
    return inner.startsWith('"') ? JSON.parse(inner) : text;
  } catch {
    return text; // its quotes are part of the value
  }
}

export function dependency(line) {
  const [, job, on = "success"] = /^(.*?)(?:\s+on\s+(success|failure|always))?$/is.exec(line.trim());
  return { job, on: on.toLowerCase() };
}
