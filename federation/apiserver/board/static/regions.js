// Groups regions by part of the world, so that the dashboard reads like a map. Pure.

const PARTS = [
  ["Americas", /^(us|usa|ca|can|canada|sa|na|mx|br|cl|north-?america|south-?america|latin|americas?|brazil|mexico|chile|virginia|ohio|oregon|california|new-?york|toronto|montreal|sao-?paulo)/],
  ["Europe, Middle East and Africa", /^(eu|eur|europe|de|fr|uk|gb|ie|nl|se|no|fi|dk|pl|es|it|ch|at|pt|cz|west-?europe|north-?europe|me|il|ae|qa|za|af|africa|middle-?east|german|france|frankfurt|london|paris|ireland|dublin|amsterdam|stockholm|zurich|switzerland|sweden|norway|poland|hamburg|luebeck|berlin|munich|madrid|milan|warsaw|tel-?aviv|dubai)/],
  ["Asia and Pacific", /^(ap|apac|asia|au|aus|australia|jp|japan|kr|korea|in|india|sg|singapore|cn|china|hk|hong-?kong|tw|taiwan|id|indonesia|th|vn|nz|east-?asia|south-?east-?asia|tokyo|osaka|seoul|mumbai|sydney|melbourne|jakarta)/],
];
const ELSEWHERE = "Other regions";

export function partOfWorld(region) {
  const lower = region.toLowerCase();
  const part = PARTS.find(([, pattern]) => pattern.test(lower) && boundary(lower, pattern));
  return part ? part[0] : ELSEWHERE;
}

/** Require a word boundary after the prefix: `us-east-1` and `use1` are in the Americas, but `usual` is not. */
function boundary(region, pattern) {
  const rest = region.slice(pattern.exec(region)[0].length);
  return rest === "" || /^[^a-z]/.test(rest) || /^(east|west|north|south|central|[nsewc]+[0-9])/.test(rest);
}

/** Group and sort the clusters as [[part of the world, [[region, [cluster, …]], …]], …]. */
export function mapOf(clusters) {
  const parts = new Map([...PARTS.map(([name]) => [name, new Map()]), [ELSEWHERE, new Map()]]);
  for (const cluster of clusters) {
    const regions = parts.get(cluster.region ? partOfWorld(cluster.region) : ELSEWHERE);
    if (!regions.has(cluster.region)) regions.set(cluster.region, []);
    regions.get(cluster.region).push(cluster);
  }
  return [...parts]
    .filter(([, regions]) => regions.size)
    .map(([part, regions]) => [
      part,
      [...regions].sort(([a], [b]) => compare(a, b)).map(([region, members]) => [region, members.sort((a, b) => compare(a.name, b.name))]),
    ]);
}

const collator = new Intl.Collator("en", { numeric: true });

export function compare(a, b) {
  return collator.compare(a, b);
}
